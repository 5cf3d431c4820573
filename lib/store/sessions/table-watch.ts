import { Subject } from "rxjs";
import { COORDINATION_FORMAT } from "../../base/formats.js";
import type { ProblemReporter } from "../../events/problems/reporter.js";
import type { SessionResults } from "../coordination/coordinator.js";
import {
  type CoordinatedMachine,
  CoordinationService,
  type CoordinatedNode,
} from "../coordination/coordination-service.js";
import { CoordinationEvents } from "../coordination/coordination-events.js";
import type { CoordinationTables } from "../coordination/tables.js";
import type { Timers } from "../coordination/timer-table.js";
import type { ExpiryCommand, SessionCommand } from "./session-command.js";
import type { ExpirableSession, SessionTable } from "./session-table.js";

const TICK_MS = 1_000;
const EXPIRY_TIMEOUT_MS = 5_000;
/** Keeps the entry below 4 kB. The other sessions follow at the next tick. */
const MAX_SESSIONS_PER_ENTRY = 200;
/** Keys leave a minute at a time. The gap keeps a steady rate from raising their problem every minute. */
const HALF_FULL = { begins: 0.5, ends: 0.47 };

/** Connects the session table with what happens outside the log: the waits for locks, and the timers of expiry. */
export class TableWatch implements CoordinatedMachine {
  readonly locksChanged = new Subject<void>();
  readonly sessionsChanged = new Subject<void>();
  readonly coordinationEvents = new CoordinationEvents(
    () => this.coordination,
    () => this.table().sizes(),
  );
  /** The state machine sets these two during a batch. Sessions count as changed if one may have begun or ended, or a key. */
  haveLocksChanged = false;
  haveSessionsChanged = false;
  /** See `CoordinationService.isWrapped`. */
  isWrapped = false;
  private areKeysHalfFull = false;

  constructor(
    private readonly table: () => SessionTable,
    readonly results: SessionResults,
  ) {}

  get coordination(): CoordinationTables {
    return this.table().coordination;
  }

  /** Gives a node its coordination service, which also ends idle sessions and old keys. Only a store has `timers`. */
  openCoordinationService(node: CoordinatedNode, isWrapped: boolean, timers: Timers | null): void {
    this.isWrapped = isWrapped;
    const coordinationService = new CoordinationService(node, this, isWrapped);
    const isKeptByWills = ({ id }: ExpirableSession): boolean => timers?.willOwner(id)?.isRenewing === true;
    const propose = (command: ExpiryCommand | SessionCommand<never>): Promise<unknown> =>
      coordinationService.propose(
        command,
        coordinationService.limitsOf("propose", { timeoutMs: EXPIRY_TIMEOUT_MS, signal: undefined }),
      );
    const expire = (what: Pick<ExpiryCommand, "sessions" | "minute">): Promise<unknown> =>
      propose({ type: "expire", format: COORDINATION_FORMAT, ...what });
    // A wrapper knows `expire` only if its program has remote stores or keys. Its table may have format 2 anyway, from
    // a lock or from the stamps of an earlier release. Unlike `expire`, `closeSession` also ends a session that is used
    // at the last moment. That is safe: its client learns of it as of any expiry.
    const end = (due: readonly ExpirableSession[]): Promise<unknown> =>
      isWrapped && !due.some(({ isRemote }) => isRemote)
        ? Promise.all(
            due.map(({ id }) =>
              propose({ type: "closeSession", session: id, wallTime: coordinationService.clock.wallTime() }),
            ),
          )
        : expire({ sessions: due.map(({ id, index }) => [id, index]) });
    coordinationService.countDown(this.sessionsChanged, {
      maxTickMs: TICK_MS,
      isOfLeader: true, // a follower that lags would close a session that is in use
      items: () => [...this.table().expirables()].filter((session) => !isKeptByWills(session)),
      expire: (due) => end(due.slice(0, MAX_SESSIONS_PER_ENTRY)),
    });
    coordinationService.countDown(this.sessionsChanged, {
      maxTickMs: TICK_MS,
      isOfLeader: true,
      isFinal: true,
      items: () => this.table().keys.expirables(),
      expire: ([minute]) => expire({ sessions: [], minute: minute?.index ?? 0 }),
    });
    const { problems } = coordinationService.internals;
    coordinationService.lifetime.add(this.sessionsChanged.subscribe(() => this.judgeKeys(problems)));
  }

  /** Call it after each batch. */
  publish(): void {
    const { haveLocksChanged, haveSessionsChanged } = this;
    this.haveLocksChanged = this.haveSessionsChanged = false;
    if (this.table().format < COORDINATION_FORMAT) return;
    if (haveLocksChanged) this.locksChanged.next();
    if (haveSessionsChanged) this.sessionsChanged.next();
  }

  /** Call it after a restore. */
  publishAll(): void {
    this.coordinationEvents.noteLoaded();
    this.haveLocksChanged = this.haveSessionsChanged = true;
    this.publish();
  }

  private judgeKeys(problems: Pick<ProblemReporter, "raise" | "clear">): void {
    const { keys } = this.table();
    const wereHalfFull = this.areKeysHalfFull;
    this.areKeysHalfFull = keys.fullnessOf(keys.usage) >= (wereHalfFull ? HALF_FULL.ends : HALF_FULL.begins);
    if (this.areKeysHalfFull === wereHalfFull) return;
    if (wereHalfFull) problems.clear("keysNearLimit");
    else problems.raise("keysNearLimit");
  }
}
