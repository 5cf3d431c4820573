import { merge, Subject } from "rxjs";
import { ConfigError, LockLostError, OverloadedError } from "../../../base/errors.js";
import { fieldsOf } from "../../../base/fields.js";
import { PIPE_FORMAT } from "../../../base/formats.js";
import type { PipeStatus } from "../../../core/application-events.js";
import type { ClusterIdentity } from "../../../core/configuration.js";
import { invariant } from "../../../core/invariant.js";
import type { NodeInternals } from "../../../events/internals.js";
import type { CoordinationService } from "../coordination-service.js";
import type { Attempt } from "../coordinator.js";
import { statusOf, watchBacklogs } from "./backlogs.js";
import { MAX_PIPES, type PipeCommand, type PipeStep } from "./commands.js";
import type { Cursor, Journal } from "./journal.js";
import { PipeAdmission } from "./pipe-admission.js";
import type { Position } from "./rows.js";

/** What pipes need of the machine of a store. */
export interface Journaling {
  /** The machine must store it together with its state. */
  readonly journal: Journal;
  /** True if an action is the name of a transaction and its arguments. */
  readonly isDatabase?: boolean;
  /** Says what must happen before the machine can keep a journal; null if it can. */
  obstacle?(): string | null;
  /** @throws {StorageFullError} if the disks can't set aside the room for a journal with this bound. */
  requireRoom?(maxBytes: number): void;
}

/** A pipe that this member has asked for, and that the log may not have yet. */
export interface Unstarted {
  /** Null as long as the start takes its usual time. */
  readonly waitsFor: string | null;
  /** True after an error that does not pass by itself. */
  readonly hasFailed: boolean;
  readonly isCatchingUp?: boolean;
}

/** The latest batch of a pipe that has failed in this process. */
interface Failure {
  readonly after: Position;
  readonly size: number;
  readonly error: string;
}

/** The time limit of one attempt. */
export const ENTRY_MS = 3_000;

/** Serves the pipes on one member: it proposes their entries, and reports their backlogs. It lives as long as its node. */
export class PipeService {
  readonly journal: Journal;
  readonly admission: PipeAdmission;
  /** The names of the pipes that this process runs, or queues for. */
  readonly names = new Set<string>();
  readonly unstarted = new Map<string, Unstarted>();
  readonly unstartedChanges = new Subject<void>();
  readonly failures = new Map<string, Failure>();
  /** One for each pipe that may have a running batch in this process. See `Delivery.drain`. */
  readonly drains = new Set<() => Promise<void> | null>();
  private readonly failureChanges = new Subject<void>();

  /** @param isInStep false while the machine applies or restores. */
  constructor(
    readonly coordination: CoordinationService,
    readonly internals: NodeInternals,
    readonly machine: Journaling,
    readonly isInStep: () => boolean,
  ) {
    this.journal = machine.journal;
    this.admission = new PipeAdmission(this);
    coordination.lifetime.add(
      watchBacklogs(this, merge(this.journal.changes, this.unstartedChanges, this.failureChanges)),
    );
  }

  /** True while a pipe is one entry away from its start. This member's actions then wait, so that it misses none. */
  get holdsActions(): boolean {
    if (this.unstarted.size === 0 || this.obstacle !== null) return false;
    return [...this.unstarted.values()].some(({ hasFailed }) => !hasFailed);
  }

  /** Only for a member that has applied an entry. */
  get identity(): ClusterIdentity {
    const { identity } = this.internals.stream.fold.current.membership.effective;
    invariant(identity !== undefined, () => "a pipe runs on a node that is in no cluster");
    return identity;
  }

  get obstacle(): string | null {
    return this.machine.obstacle?.() ?? null;
  }

  /** @param state null once the pipe has started, or is no longer wanted. */
  noteUnstarted(name: string, state: Unstarted | null): void {
    if (state === null) this.unstarted.delete(name);
    else this.unstarted.set(name, state);
    this.unstartedChanges.next();
  }

  /** @param failure null once this process no longer runs the pipe. */
  noteFailure(name: string, failure: Failure | null): void {
    if (failure === null) this.failures.delete(name);
    else this.failures.set(name, failure);
    this.failureChanges.next();
  }

  /** Resolves with the pipe's cursor; undefined if it was reset at once. Throws like `propose`. */
  async open(step: Omit<PipeStep & { step: "open" }, "step">, attempt: Attempt): Promise<Cursor | undefined> {
    const { journal } = this;
    if (journal.cursorOf(step.name) === undefined && journal.cursors.length >= MAX_PIPES)
      throw new OverloadedError("pipes", MAX_PIPES, "retire one with rxraft reset-pipe", "cluster");
    if (step.maxBytes > journal.maxBytes) this.machine.requireRoom?.(step.maxBytes);
    await this.propose({ step: "open", ...step }, attempt);
    return journal.cursorOf(step.name);
  }

  save(
    step: Omit<PipeStep & { step: "save" }, "step">,
    attempt: Attempt = { timeoutMs: ENTRY_MS, signal: undefined },
  ): Promise<void> {
    return this.propose({ step: "save", ...step }, attempt);
  }

  /** Removes a pipe with its backlog. Resolves with its last status, or with null if this member knows no such pipe. */
  async reset(name: string, attempt: Attempt): Promise<PipeStatus | null> {
    const cursor = this.journal.cursorOf(name);
    if (cursor === undefined) return null;
    const status = statusOf(cursor, this);
    await this.propose({ step: "reset", name }, attempt);
    return status;
  }

  /** @throws {LockLostError} or the errors of the node's `propose`. */
  private async propose(step: PipeStep, attempt: Attempt): Promise<void> {
    const limits = this.coordination.limitsOf("propose", attempt);
    const command: PipeCommand = { type: "pipe", format: PIPE_FORMAT, ...step };
    const { type, reason } = fieldsOf((await this.coordination.propose(command, limits)).value);
    if (reason === "lockLost") throw new LockLostError(step.lock?.name ?? "", "the cluster has ended its claim");
    if (type !== "applied")
      throw new ConfigError([{ option: "store", value: reason, allowed: "one that takes pipes" }]);
  }
}
