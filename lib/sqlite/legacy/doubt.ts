import type { Subscription } from "rxjs";
import type { Applied, CallOptions } from "../../base/call.js";
import { DivergedError, ProposalIndeterminateError } from "../../base/errors.js";
import { limitsOf } from "../../base/limits.js";
import type { LogIndex } from "../../core/entry.js";
import { Gate } from "../../store/reducer/gate.js";
import type { Reduced } from "../../store/reducer/replicated-machine.js";
import type { Host } from "../../store/sessions/hosting.js";
import type { Call } from "../entries/calls.js";
import type { MemberProgram } from "../base/program.js";
import type { LegacyMachine } from "./machine.js";

const MISSES_SCHEMA = /no such (table|column)|has no column named|has \d+ columns but/;

/** True if a member whose migration is still to come may have run a call with code that is meant for the next schema. */
export function isDoubtful({ since = {} }: MemberProgram, { name, version }: Call, outcome: Reduced): boolean {
  const needed = name !== null && Object.hasOwn(since, name) ? (since[name] ?? 0) : 0;
  return version < needed || (!outcome.ok && MISSES_SCHEMA.test(outcome.message));
}

export function doubtAbout(index: LogIndex): DivergedError {
  return new DivergedError(
    `this member has run entry ${index} with code that needs a later migration, so it may lack acknowledged writes. It serves again once a comparison finds it equal to the others; if they differ, put the code back and replace this member. With openDatabase, transactions may be edited`,
  );
}

/** Ends the doubt of a member when a comparison finds it equal to the others, and holds back doubtful answers until then. */
export class DoubtWatch {
  private readonly gate: Gate;

  constructor(
    private readonly legacy: LegacyMachine,
    private readonly host: Host,
    lifetime: Subscription,
  ) {
    const { stream, clock, maxPendingProposals } = host.internals;
    this.gate = new Gate(clock, maxPendingProposals);
    lifetime.add(() => this.gate.close(host.node.metrics.value.runningState));
    const review = (): void => {
      const { doubtedAt } = legacy;
      if (doubtedAt !== null && host.node.comparer.confirmedAt >= doubtedAt) legacy.endDoubt();
      this.gate.review();
    };
    lifetime.add(stream.published.subscribe(review));
  }

  /** Proposes a call that every member runs. The others may accept what this member refuses. */
  async propose(command: unknown, options: CallOptions, timeoutMs: number): Promise<Applied<unknown>> {
    const { host, legacy } = this;
    const limits = limitsOf("propose", options, timeoutMs, host.internals.clock);
    const wholeMs = Math.max(limits.timeoutMs, options.commitTimeoutMs ?? 0);
    legacy.requireNoDoubt();
    const applied = await host.submit(command, options);
    const { doubtedAt } = legacy;
    if (doubtedAt === null) return applied;
    const cause = doubtAbout(doubtedAt);
    const unknown = new ProposalIndeterminateError("resultLost", { cause, diagnosis: cause.message });
    const isOpen = (): boolean =>
      legacy.doubtedAt !== null && host.internals.stream.fold.current.comparison?.verdict !== "differ";
    // The comparison may outlast an attempt, and the doubt would refuse the next one. So wait for the call's whole time.
    const whole = { ...limits, timeoutMs: wholeMs, deadline: limits.deadline + wholeMs - limits.timeoutMs };
    await this.gate
      .pass(isOpen, whole, () => cause.message)
      .catch(() => {
        throw unknown;
      });
    if (legacy.doubtedAt !== null) throw unknown;
    return applied;
  }
}
