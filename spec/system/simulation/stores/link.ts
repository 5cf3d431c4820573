import { Observable, type Subscriber } from "rxjs";
import { Interruption, listen } from "../../../../lib/base/call.js";
import { AccessError, TransportError } from "../../../../lib/base/errors.js";
import type { CallSignal } from "../../../../lib/base/ports.js";
import { Batcher } from "../../../../lib/remote/client/batcher.js";
import { Hedger } from "../../../../lib/remote/client/hedger.js";
import { UnsentError } from "../../../../lib/remote/client/link-errors.js";
import { Pipeline } from "../../../../lib/remote/client/pipeline.js";
import { queryBatcher } from "../../../../lib/remote/client/query-batcher.js";
import { msgpackCodec } from "../../../../lib/base/codec/index.js";
import { Queue } from "../../../../lib/core/queue.js";
import type { Answer, Call, Caller, Following, Identity, Link } from "../../../../lib/remote/member/protocol.js";
import type { Rights } from "../../../../lib/remote/member/rights.js";
import type { OpenStream, StoreService } from "../../../../lib/remote/member/service.js";
import { fromWire } from "../../../../lib/remote/member/wire-errors.js";
import type { VirtualClock } from "../../../../lib/testing/virtual-clock.js";
import type { Dice, Range } from "../../../../lib/testing/simulation/plan.js";
import type { Process } from "../../../../lib/testing/simulation/process.js";
import type { ServerRun } from "../../../../lib/testing/simulation/run.js";

/** The state of one client's network. Faults replace it for a while. */
export interface NetworkConditions {
  /** The share of calls and answers that vanish. A stream that loses a frame stays silent. */
  readonly lossRate: number;
  /** The share of calls that arrive twice, as when a proxy repeats them. */
  readonly duplicateRate: number;
  /** The share of calls and frames whose connection breaks. A call may still arrive. */
  readonly resetRate: number;
  readonly callDelayMs: Range;
  readonly answerDelayMs: Range;
  /** How long a member waits until the client has read a frame. */
  readonly readMs: Range;
  /** A proxy answers requests with this status. */
  readonly status?: 401 | 403 | 429 | 502;
}

export interface ServingMember {
  readonly run: ServerRun;
  readonly service: StoreService;
}

/** What a link needs of a member. */
export interface LinkEnd extends Pick<ServingMember, "service"> {
  readonly run: Pick<ServerRun, "process" | "inApplication">;
}

export interface LinkParts {
  readonly clock: VirtualClock;
  readonly dice: Dice;
  /** The client's process. */
  readonly process: Process;
  readonly caller: Caller;
  /** Those of a request that begins now. */
  readonly rights: (identity?: Identity) => Rights;
  /** False if a proxy checks only the login of requests that write. */
  readonly guardsReads: boolean;
  /** True if a proxy holds back all frames. */
  readonly isBuffered: boolean;
  readonly conditions: () => NetworkConditions;
  /** The member that the link's address leads to now; null if nothing listens there. */
  readonly member: () => LinkEnd | null;
  /** Called when a member has answered several queries of one request. */
  readonly onBatch?: () => void;
}

export const PROXY_REFUSAL = "a proxy refuses the login";

/** A client's way to a member, in virtual time. It encodes everything, so that the two share no objects. */
export class SimulatedLink implements Link {
  readonly #codec = msgpackCodec<unknown>();
  readonly #hedger: Hedger;
  readonly #query: ReturnType<typeof queryBatcher>;
  readonly #actions: Batcher;

  constructor(
    readonly name: string,
    private readonly parts: LinkParts,
  ) {
    this.#hedger = new Hedger(parts.process);
    this.#actions = new Batcher(
      1,
      (calls, signal, _, identity) => this.#hedger.send(calls, (own) => this.#send(calls, own, identity), signal),
      Infinity,
      parts.process,
      new Pipeline(() => 4, parts.process),
    );
    this.#query = queryBatcher(
      (calls, signal, _, identity) =>
        this.#hedger.send(calls, (own) => this.#sendQueries(calls, own, identity), signal),
      parts.process,
    );
  }

  frames(following?: Following, identity?: Identity): Observable<Uint8Array | null> {
    return new Observable((subscriber) => this.#stream(subscriber, following, identity));
  }

  async call(call: Call, signal: CallSignal, _onLife?: () => void, identity?: Identity): Promise<Answer> {
    if (call.type === "query") return this.#query(call, signal, undefined, identity);
    // Without a token, each action travels alone, so that the network reorders them.
    if (call.type === "dispatch" && identity?.headers["Authorization"] !== undefined)
      return this.#actions.add(call, signal, undefined, identity);
    return (await this.#hedger.send([call], (own) => this.#send([call], own, identity), signal))[0] as Answer;
  }

  #send(calls: readonly Call[], signal: CallSignal, identity?: Identity): Promise<Answer[]> {
    const { caller } = this.parts;
    const rights = this.parts.rights(identity);
    const isRead = calls.every(({ type }) => type === "read" || type === "hello");
    return this.#request(calls, signal, isRead, (service, copies, gone) =>
      Promise.all(copies.map((copy) => service.answer(copy, caller, rights, gone))),
    );
  }

  /** Of some batches, the member answers only the first query, as it does if that one is large or slow. */
  #sendQueries(calls: readonly Call[], signal: CallSignal, identity?: Identity): Promise<Answer[]> {
    const { dice, caller, onBatch } = this.parts;
    const rights = this.parts.rights(identity);
    return this.#request(dice.chance(0.1) ? calls.slice(0, 1) : calls, signal, true, async (service, copy, gone) => {
      const answers = await service.answerQueries(copy, caller, rights, gone);
      if (answers.filter((answer) => "value" in answer).length > 1) onBatch?.();
      return calls.map((_, position) => answers[position] ?? { value: null });
    });
  }

  #request<Body, T>(
    body: Body,
    signal: CallSignal,
    isRead: boolean,
    serve: (service: StoreService, copy: Body, gone: CallSignal) => Promise<T>,
  ): Promise<T> {
    const { dice, process, conditions, member } = this.parts;
    const bytes = this.#codec.encode(body);
    const copies = dice.chance(conditions().duplicateRate) ? 2 : 1;
    return new Promise((resolve, reject) => {
      const answer = (settle: () => void): void => this.#carry("answerDelayMs", () => process.run(settle));
      const arrive = ({ run, service }: LinkEnd): void => {
        const gone = new Interruption();
        listen(signal, () => this.#carry("callDelayMs", () => run.inApplication(() => gone.abort(null))));
        void serve(service, this.#codec.decode(bytes) as Body, gone).then((value) => {
          const encoded = this.#codec.encode(value);
          answer(() => resolve(this.#codec.decode(encoded) as T));
        });
      };
      const refusal = this.#refusal(isRead);
      if (refusal !== null) return answer(() => reject(refusal));
      if (dice.chance(conditions().resetRate)) answer(() => reject(reset()));
      for (let copy = 0; copy < copies; copy += 1)
        this.#carry("callDelayMs", () => {
          const found = member();
          if (found !== null) found.run.inApplication(() => arrive(found));
          else answer(() => reject(copies === 1 ? new UnsentError("the connection is refused") : reset()));
        });
    });
  }

  #stream(subscriber: Subscriber<Uint8Array | null>, following: Following | undefined, identity?: Identity): void {
    const { clock, dice, caller, conditions, member, isBuffered } = this.parts;
    const rights = this.parts.rights(identity);
    const send = this.#inOrder(subscriber);
    const refusal = this.#refusal(true);
    if (refusal !== null) return send(() => subscriber.error(refusal));
    const open = ({ run, service }: LinkEnd): void => {
      let stream: OpenStream;
      try {
        stream = service.openStream(
          caller,
          rights,
          {
            write(frame, onWritten) {
              if (!isBuffered) send(() => subscriber.next(frame.slice()));
              clock.schedule(dice.between(conditions().readMs), () => run.inApplication(onWritten));
            },
            end: () => send(() => subscriber.error(new TransportError("the stream has ended"))),
          },
          following,
        );
      } catch (error) {
        const failure = service.failure(error);
        return send(() => subscriber.error(fromWire(failure)));
      }
      subscriber.add(() => this.#carry("callDelayMs", () => run.inApplication(() => stream.end())));
      // The kernel closes the connections of a process that has died, unless the power has failed.
      const watch = (): void => {
        if (!run.process.isAlive) send(() => subscriber.error(reset()));
        else if (!subscriber.closed && this.parts.process.isAlive) clock.schedule(100, watch);
      };
      if (dice.chance(0.7)) watch();
    };
    this.#carry("callDelayMs", () => {
      const found = member();
      if (found === null) send(() => subscriber.error(new UnsentError("the connection is refused")));
      else found.run.inApplication(() => open(found));
    });
  }

  #refusal(isRead: boolean): Error | null {
    const { status } = this.parts.conditions();
    if (status === undefined) return null;
    if (status > 403) return new (status === 429 ? UnsentError : TransportError)(`status ${status}`);
    if (isRead && !this.parts.guardsReads) return null;
    return new AccessError(status === 401 ? "unauthorized" : "forbidden", PROXY_REFUSAL);
  }

  /** Returns a function that sends to the client. A stream keeps its order, and has no gaps. */
  #inOrder(subscriber: Subscriber<unknown>): (arrive: () => void) => void {
    const { clock, dice, process, conditions } = this.parts;
    const arrivals = new Queue<() => void>();
    let isSilent = false;
    return (arrive) => {
      const { lossRate, resetRate, answerDelayMs } = conditions();
      // TCP repairs most losses.
      isSilent ||= dice.chance(lossRate ** 2);
      if (isSilent) return;
      arrivals.push(dice.chance(resetRate) ? () => subscriber.error(reset()) : arrive);
      clock.schedule(dice.between(answerDelayMs), () => process.run(() => arrivals.shift()?.()));
    };
  }

  #carry(delay: "callDelayMs" | "answerDelayMs", arrive: () => void): void {
    const { clock, dice } = this.parts;
    const conditions = this.parts.conditions();
    if (!dice.chance(conditions.lossRate)) clock.schedule(dice.between(conditions[delay]), arrive);
  }
}

function reset(): TransportError {
  return new TransportError("the connection is reset");
}
