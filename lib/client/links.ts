import { BehaviorSubject } from "rxjs";
import { Interruption, listen } from "../base/call.js";
import { ConfigError, messageOf, TimeoutError, TransportError } from "../base/errors.js";
import { judge } from "../base/judgement.js";
import type { Attempt, Coordinator, PatientAttempt } from "../coordination/coordinator.js";
import { diagnosisOf } from "../coordination/retrying.js";
import type { Surroundings } from "../coordination/surroundings.js";
import type { Answer, Call, Calls, Link } from "../remote/protocol.js";
import { fromWire } from "../remote/wire-errors.js";
import type { Connection } from "../store/interface.js";

/** A link's error for a call that has certainly not left this process, such as after a refused connection. */
export class UnsentError extends TransportError {}

/** A member gets this share of an attempt's time, so that its reason for a failure arrives before the attempt ends. */
const MEMBER_SHARE = 0.8;

/** The links to all members. A client uses one of them until it fails, then the next. */
export class Links {
  /** Whether the latest call has found a member that could answer it. */
  readonly connection = new BehaviorSubject<Connection>("live");
  private position: number;
  /** Why each link has failed last, until it works again. */
  private readonly problems = new Map<Link, string>();

  constructor(
    private readonly links: readonly Link[],
    private readonly surroundings: Surroundings,
    firstLink = Math.floor(surroundings.random() * links.length), // spreads the clients over the members
  ) {
    this.position = firstLink;
  }

  get count(): number {
    return this.links.length;
  }

  get current(): Link {
    return this.links[this.position] as Link;
  }

  /**
   * Makes one attempt at a call. If a link fails at once, the attempt goes on with the next, and so at most once around.
   * A member that refuses the client may have other tokens or an older version than the others, so they are asked too.
   * @param onDoubt called when the call may have reached a member that has not told its outcome.
   * @throws {TransportError | TimeoutError} if the call is worth another attempt. Otherwise a member's refusal.
   */
  async call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0],
    attempt: Attempt,
    onDoubt?: () => void,
  ): Promise<Calls[T][1]> {
    const { clock } = this.surroundings;
    const deadline = clock.now() + attempt.timeoutMs;
    const first = this.position;
    const refusals: unknown[] = [];
    for (let tried = 0; tried < this.count && (tried === 0 || clock.now() < deadline); tried += 1) {
      const link = this.links[(first + tried) % this.count] as Link;
      (attempt as PatientAttempt).whenSlow?.((afterMs) => this.passOver(link, afterMs));
      const timeoutMs = tried === 0 ? attempt.timeoutMs : deadline - clock.now();
      try {
        const call = { ...request, type, timeoutMs: Math.ceil(MEMBER_SHARE * timeoutMs) } as Call;
        const answer = await this.send(link, call, { timeoutMs, signal: attempt.signal });
        if ("error" in answer) throw fromWire(answer.error);
        this.noteSuccess(link);
        return answer.value as Calls[T][1];
      } catch (error) {
        const isSilence = error instanceof TransportError || error instanceof TimeoutError;
        const isAborted = attempt.signal?.aborted === true;
        if (isAborted || (isSilence && !(error instanceof UnsentError))) onDoubt?.();
        if (isAborted || judge(error) === "giveUp") throw error;
        this.noteFailure(link, error);
        if (!isSilence) refusals.push(error);
      }
    }
    // A member that serves no store may just be older than the others. That counts only if all members say so.
    const refusal = refusals.find((error) => !(error instanceof ConfigError) || refusals.length === this.count);
    if (refusal !== undefined) throw refusal as Error;
    this.show("stale");
    throw new TransportError(this.diagnose());
  }

  /** The calls of locks and schedules. */
  coordinator(): Coordinator {
    return {
      claim: (request, attempt) => this.call("claim", request, attempt, attempt.onDoubt),
      wait: (request, attempt) => this.call("wait", request, attempt),
      release: async (claim, attempt) => {
        await this.call("release", claim, attempt);
      },
      schedule: (request, attempt) => this.call("schedule", request, attempt),
    };
  }

  noteSuccess(link: Link): void {
    this.problems.delete(link);
    this.show("live");
  }

  /** Moves on to the next link, unless another failure has done that already. */
  noteFailure(link: Link, error: unknown): void {
    this.problems.set(link, diagnosisOf(error) ?? messageOf(error));
    if (link === this.current) this.position = (this.position + 1) % this.count;
  }

  diagnose(): string {
    const problems = [...this.problems].map(([{ name }, problem]) => `${name}: ${problem}`);
    return problems.length === 0 ? `${this.current.name} has not answered yet` : problems.join("; ");
  }

  /** Moves on from a link whose answer may still come, and says what is known of all links. */
  private passOver(link: Link, afterMs: number): string {
    this.noteFailure(link, this.problems.get(link) ?? `no answer within ${afterMs} ms`);
    this.show("stale");
    return this.diagnose();
  }

  private show(connection: Connection): void {
    if (this.connection.value !== connection) this.connection.next(connection);
  }

  private send(link: Link, call: Call, { timeoutMs, signal }: Attempt): Promise<Answer> {
    const ended = new Interruption();
    return new Promise<Answer>((resolve, reject) => {
      const end = (reason: unknown): void => {
        release();
        ended.abort(reason);
        reject(reason as Error);
      };
      const release = (): void => {
        cancelTimer();
        stopListening();
      };
      const cancelTimer = this.surroundings.clock.schedule(timeoutMs, () =>
        end(new TimeoutError(call.type, timeoutMs, { diagnosis: `no answer within ${Math.ceil(timeoutMs)} ms` })),
      );
      const stopListening = listen(signal, () => end(signal?.reason));
      if (signal?.aborted === true) return end(signal.reason);
      link.call(call, ended).then((answer) => {
        release();
        resolve(answer);
      }, end);
    });
  }
}
