import { defer } from "rxjs";
import { StoppedError } from "../../../../lib/base/errors.js";
import type { Clock } from "../../../../lib/base/ports.js";
import { BACKLOG_BYTES } from "../../../../lib/store/coordination/pipes/commands.js";
import type { HoldingContext } from "../../../../lib/store/jobs/while-holding.js";
import { type Pipe, pipeTransitions } from "../../../../lib/store/pipes/pipe-transitions.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import { type ExpectedValue, type PipedValue, PipeInvariants } from "../invariants/pipes.js";
import { Receiver, ReceiverFault } from "./receiver.js";

/** What the pipes need of their simulation. */
export interface PipeWorld {
  readonly seed: number;
  readonly clock: Clock;
  /** True if the workload can wait for a full pipe. */
  readonly mayRefuse?: boolean;
  readonly count: (situation: string) => void;
  readonly note?: (text: string) => void;
  /** Gets the broken invariants, and every error of a pipe that its receiver has not caused. */
  readonly onError: (error: unknown) => void;
}

/** One run of a member. */
export interface PipeHost {
  readonly name: string;
  readonly store: Parameters<typeof pipeTransitions>[0];
  readonly clock: Clock;
}

interface PlannedPipe {
  readonly name: string;
  /** Some pipes are added to a cluster that has transitions already. No pipe judges the calls from before that. */
  readonly addedAt: number;
  readonly maxBatch: number;
  readonly receiver: Receiver;
  readonly invariants: PipeInvariants;
}

/** A full journal, and a start or a delivery that a fault delays, are process warnings. */
export const PIPE_WARNINGS = /RXRAFT_PIPE_(WAITS|BACKLOG|OVERFLOW|STUCK)/;
const SMALL_BOUNDS = [BACKLOG_BYTES.min, BACKLOG_BYTES.min, 4 * BACKLOG_BYTES.min];
/** A dead receiver fills this in a busy run. Its last quarter takes the calls under way, and the wills. */
const FILLING_BOUNDS = [4 * BACKLOG_BYTES.min];
/** No run has this many bytes of transitions. */
const LARGE_BOUNDS = [4 << 20, BACKLOG_BYTES.default];

/** Runs one or two real pipes on every member of a simulation, with a reducer or with SQLite. */
export class Pipes {
  readonly #dice: Dice;
  readonly #planned: readonly PlannedPipe[];
  /** Each run of a member picks its own, so the journal's bound changes with the holder. */
  readonly #bounds: readonly number[];
  readonly #onOverflow: { readonly onOverflow?: "dropOldest" };
  readonly #running: { readonly host: PipeHost; readonly pipe: Pipe }[] = [];
  #isStopped = false;

  constructor(private readonly world: PipeWorld) {
    const dice = (this.#dice = new Dice(world.seed, "pipes"));
    const mayOverflow = dice.chance(0.5);
    const hasDeadReceiver =
      !mayOverflow && world.mayRefuse === true && new Dice(world.seed, "dead receiver").chance(0.7);
    this.#bounds = mayOverflow ? SMALL_BOUNDS : hasDeadReceiver ? FILLING_BOUNDS : LARGE_BOUNDS;
    this.#onOverflow = mayOverflow ? { onOverflow: "dropOldest" } : {};
    this.#planned = ["webhook", "audit"].slice(0, dice.whole(1, 2)).map((name) => {
      const maxBatch = dice.pick([1, 1, 3, 100]);
      return {
        name,
        addedAt: hasDeadReceiver ? 0 : dice.pick([0, dice.between([0, 3000])]),
        maxBatch,
        receiver: new Receiver(
          new Dice(world.seed, `receiver of ${name}`),
          world.clock,
          hasDeadReceiver && name === "webhook",
        ),
        invariants: new PipeInvariants({ name, maxBatch, mayOverflow }, world.count),
      };
    });
  }

  /** Says what a receiver still lacks; null for nothing. */
  get backlog(): string | null {
    return this.#planned.map(({ invariants }) => invariants.backlog).find((text) => text !== null) ?? null;
  }

  /** Call this whenever a member makes a transition, also in the replay at its start. */
  happened(transition: ExpectedValue): void {
    for (const { invariants } of this.#planned) invariants.happened(transition);
  }

  /** Call this when a member has opened its store. */
  runOn(host: PipeHost): void {
    for (const planned of this.#planned) {
      const delayMs = planned.addedAt - this.world.clock.now();
      if (delayMs > 0) host.clock.schedule(delayMs, () => this.#start(planned, host));
      else this.#start(planned, host);
    }
  }

  /** Call this when the faults end. */
  heal(): void {
    for (const { receiver } of this.#planned) receiver.heal();
  }

  /** Stops the pipes for good, each in its own process. */
  stop(): void {
    this.#isStopped = true;
    for (const { host, pipe } of this.#running.splice(0)) host.clock.yield(() => void pipe.stop());
  }

  #start(planned: PlannedPipe, host: PipeHost): void {
    if (this.#isStopped) return;
    const { name, maxBatch, invariants } = planned;
    const { onError } = this.world;
    const dice = this.#dice;
    const consume = (batch: readonly PipedValue[], context: HoldingContext): unknown => {
      const send = (): Promise<void> => this.#send(planned, host, batch, context);
      return dice.chance(0.5) ? send() : defer(send);
    };
    const pipe = pipeTransitions(host.store, name, consume, {
      maxBatch,
      ...this.#onOverflow,
      includeRefusals: true, // a gap counts them, so the invariants must see them
      maxBacklogBytes: dice.pick(this.#bounds),
      ttlMs: dice.pick([1000, 1500, 3000]),
      retryDelayMs: 20,
      maxRetryDelayMs: 300,
      onError: (error) => {
        if (!(error instanceof ReceiverFault)) onError(error);
      },
    });
    pipe.started
      .then((index) => invariants.started(index))
      .catch((error: unknown) => {
        if (!(error instanceof StoppedError)) onError(error);
      });
    this.#running.push({ host, pipe });
  }

  async #send(
    { name, receiver, invariants }: PlannedPipe,
    host: PipeHost,
    batch: readonly PipedValue[],
    { signal, fencingToken }: HoldingContext,
  ): Promise<void> {
    const { note, onError } = this.world;
    const ids = batch.map(({ id, missed }) => (missed === undefined ? id : `a gap of ${missed} through ${id}`));
    note?.(`${host.name} sends ${name} ${ids.join(", ")} with the token ${fencingToken}`);
    let finish: () => void;
    try {
      finish = invariants.offered(batch, fencingToken);
    } catch (violation) {
      return onError(violation); // a broken pipe might swallow it
    }
    if (!(await receiver.call(host.clock, signal))) return;
    note?.(`${name} takes the batch of ${host.name}`);
    finish();
  }
}
