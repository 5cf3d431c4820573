import { Subject } from "rxjs";
import { withoutContext } from "../../base/async-context.js";
import { START_AFRESH } from "../../base/development-advice.js";
import { ConfigError } from "../../base/errors.js";
import { STRICT_FORMAT, TIMER_EDITS_FORMAT } from "../../base/formats.js";
import type { Codec } from "../../base/ports.js";
import type { Warn } from "../../base/warning.js";
import { keepingBuffers, lenientCommandCodec } from "../../base/codec/index.js";
import { leniently } from "../../base/codec/leniency.js";
import type { BugWarnings } from "../bug-warnings.js";
import { safeMessageOf } from "../exceptions.js";
import type { TimerEdit, TimerTable } from "../coordination/timer-table.js";
import type { LogIndex } from "../../core/entry.js";
import { checkedState } from "./checked-state.js";
import type { StateChange } from "./changes.js";
import { fillTheGap, type Migration, type Migrations } from "./migrations.js";
import { formOf, type StateForm } from "./state-form.js";
import { timerEdits } from "./timer-edits.js";

/** A replay that runs `up` this often is worth a warning. */
const MANY_RESULTS = 1_000;

/** What the log says of `initial`. */
export interface Origin {
  /** The digest of the `initial` of the program that has last changed the state's shape. */
  readonly initial: string;
  /** False if the entry had no state. */
  readonly hasState: boolean;
  /** The first migration in the log; 0 for none. */
  readonly firstMigration: number;
}

/** What a snapshot keeps beside the state. */
export interface Lineage {
  readonly version: number;
  readonly origin: Origin;
}

/** The program of this node. */
export interface Program<S, A> {
  readonly reducer: (state: S, action: A) => S;
  readonly initial: S;
  readonly version?: number | undefined;
  readonly versionOf?: ((action: A) => number) | undefined;
  readonly migrations?: Migrations | undefined;
  readonly stateCodec?: Codec<S> | undefined;
}

/**
 * Knows which shape the state of a store has, and so which reducer applies and which migrations are pending. The
 * version of the state depends only on the log: it is set by an `initial` or `migrate` entry, and rises with an accepted
 * action of a higher version, because that version has had no migration.
 */
export class Evolution<S, A> {
  /** Null until an `initial` entry has taken effect. */
  origin: Origin | null = null;
  /** True once the rules of `STRICT_FORMAT` hold. */
  isStrict = false;
  /** The newest migration of this program; 0 for none. */
  readonly newest: number;
  /** The digest of this node's `initial`; empty if this node never logs it, or it is not plain data. */
  readonly initial: string;
  /** Emits each entry that has taken effect. */
  readonly changes = new Subject<{ readonly change: StateChange; readonly index: LogIndex }>();
  /** Emits the error of an `up` that the application has needed for `state`. */
  readonly failures = new Subject<unknown>();
  /** Null while the state is this node's own `initial`, which needs no migration. */
  private known: number | null = null;
  /**
   * What the state goes back to. Without an entry or a snapshot, that is an option: the `initial` of the state's version,
   * or for want of it the `initial` of a later version, which gives a wrong state.
   */
  private source: "stored" | "option" | "laterOption" = "option";
  private readonly ownForm: StateForm<S>;
  private readonly earlierForms = new Map<Migration, StateForm<S>>();
  /** What the session table of the latest snapshot says. */
  private expected = { versionOfActions: 0, format: 0 };
  /** True if an `initial` entry of a later version has had no effect, because an action came first. */
  private hasSkippedInitial = false;
  private migratedResults = 0;
  private readonly oldest: number;
  private readonly migrations: Migrations;
  /** The latest result of the next migration. The entry that follows a trial must give the very state that was tried. */
  private tried: { readonly from: S; readonly to: S } | null = null;
  /** Like `tried`, for the timers as they were after the entry at `changedAt`. */
  private triedTimers: { readonly changedAt: LogIndex; readonly edits: readonly TimerEdit[] } | null = null;

  /** @param isLogged true if this node writes the entries, too. Other nodes only apply them. */
  constructor(
    readonly program: Program<S, A>,
    readonly isLogged: boolean,
    private readonly warn: Warn,
    private readonly bugs: BugWarnings,
  ) {
    this.ownForm = formOf(program.stateCodec, () => this.isStrict);
    this.initial = isLogged ? this.ownForm.digestOf(program.initial) : "";
    this.migrations = program.migrations ?? {};
    for (const each of Object.values(this.migrations))
      this.earlierForms.set(
        each,
        formOf(each.stateCodec as Codec<S> | null | undefined, () => this.isStrict),
      );
    const versions = Object.keys(this.migrations).map(Number);
    this.oldest = versions[0] ?? 0;
    this.newest = versions.at(-1) ?? 0;
  }

  /** The version of the state. */
  get version(): number {
    return this.known ?? this.program.version ?? 0;
  }

  /** The migration that the state needs next; null if it has this program's shape. */
  get pending(): number | null {
    return this.version < this.newest ? this.version + 1 : null;
  }

  get lineage(): Lineage | null {
    return this.origin && { version: this.version, origin: this.origin };
  }

  /** What a snapshot without a lineage must add if the highest version of its entries is not that of the state. */
  get headVersion(): { readonly version: number } | null {
    return this.origin === null && this.hasSkippedInitial ? { version: this.version } : null;
  }

  /** True if the state depends on this node's option `initial`. */
  get usesInitial(): boolean {
    return this.source !== "stored";
  }

  /** True if this node's `initial` is known to differ from the cluster's. */
  get hasOtherInitial(): boolean {
    const logged = this.origin?.initial ?? "";
    return logged !== "" && this.initial !== "" && logged !== this.initial;
  }

  get hasWrongBeginning(): boolean {
    return this.source === "laterOption";
  }

  /** True if this program can't replay the whole log, because it no longer has the first migration. */
  get lacksFirstMigration(): boolean {
    const first = this.origin?.firstMigration ?? 0;
    return first > 0 && this.migrations[first] === undefined;
  }

  formOf(version = this.version): StateForm<S> {
    const next = this.migrationFrom(version);
    return next === null ? this.ownForm : (this.earlierForms.get(next) as StateForm<S>);
  }

  /** The migration that has the functions of this version; null if they are this program's own. */
  migrationFrom(version: number): Migration | null {
    return version >= this.newest ? null : this.migration(Math.max(version + 1, this.oldest));
  }

  /** Call it before each action. Returns the state to apply it to. Without an entry, a log begins at version 0. */
  begun(state: S, version = 0): S {
    if (this.known !== null) return state;
    this.known = version;
    const next = this.migrationFrom(version);
    if (next?.initial !== undefined) return this.formOf().adopted(next.initial as S);
    if (next !== null) this.source = "laterOption";
    return state;
  }

  /** @throws {ConfigError} if the state is wrong, because its replay has begun with the `initial` of a later version. */
  requireRightBeginning(): void {
    if (!this.hasWrongBeginning) return;
    const allowed = "the `initial` of the version before, because the log of this cluster doesn't have it";
    throw new ConfigError([{ option: `migrations.${this.oldest}.initial`, value: undefined, allowed }]);
  }

  /** Call it after each action that the reducer has accepted. */
  noteAccepted(actionVersion: number): void {
    if (actionVersion > this.version) this.known = actionVersion;
  }

  /** Call it before the first entry of `STRICT_FORMAT`. A migration may no longer pass, so it is tried anew. */
  becomeStrict(): void {
    this.isStrict = true;
    this.tried = this.triedTimers = null;
  }

  /** Call it when the state may have changed in place. */
  forgetTrial(): void {
    this.tried = null;
  }

  /** Returns the state in this program's shape. @throws if a migration does, or is missing. */
  upToDate(state: S, version = this.version): S {
    this.requireRightBeginning();
    if (version >= this.newest) return state;
    // The first reader may get here, but all share the result.
    const next = withoutContext(() =>
      version === this.version ? this.tryNext(state) : this.migrated(state, version + 1),
    );
    return this.upToDate(next, version + 1);
  }

  /** Returns the result of an action, by the function of its own version if the program has that. */
  resultOf(
    own: (state: S, action: A, previous: S) => unknown,
    state: S,
    action: A,
    previous: S,
    version: number,
  ): unknown {
    const next = this.migrationFrom(version);
    if (next === null) return own(state, action, previous);
    if (next.result !== undefined) return (next.result as typeof own)(state, action, previous);
    if ((this.migratedResults += 1) === MANY_RESULTS)
      this.warn(
        "RXRAFT_SLOW_RESULTS",
        `\`up\` has run for ${MANY_RESULTS} old actions; give the migration their \`result\` (migration ${version + 1})`,
      );
    const before = this.upToDate(previous, version);
    return own(this.upToDate(state), action, before);
  }

  /** Returns the state after the pending migration, and changes nothing. @throws like `upToDate`. */
  tryNext(state: S): S {
    this.requireRightBeginning();
    if (this.tried === null || this.tried.from !== state)
      this.tried = { from: state, to: this.migrated(state, this.version + 1) };
    return this.tried.to;
  }

  /** True if the pending migration has a function for the timers. */
  get migratesTimers(): boolean {
    return this.migrations[this.version + 1]?.timers !== undefined;
  }

  /** Returns what the pending migration does to the timers, and changes nothing. @throws if its `timers` does. */
  tryTimers(timers: TimerTable, changedAt: LogIndex): readonly TimerEdit[] {
    if (this.triedTimers?.changedAt === changedAt) return this.triedTimers.edits;
    const option = `migrations.${this.version + 1}.timers`;
    const rewrite = this.migration(this.version + 1).timers;
    if (rewrite === undefined) {
      const allowed = `the function with which the cluster has run this migration; put it back. ${START_AFRESH}`;
      throw new ConfigError([{ option, value: undefined, allowed }]);
    }
    const codec = keepingBuffers(lenientCommandCodec(), () => this.isStrict);
    const edit = (): TimerEdit[] => timerEdits(timers.view(), timers.capacity, rewrite, codec);
    this.triedTimers = { changedAt, edits: this.blaming(option, rewrite, edit) };
    return this.triedTimers.edits;
  }

  /**
   * Applies an entry. Returns the next state, or null if the entry has no effect. A migration may edit `timers`.
   * @param changedAt the index at which the state was last changed.
   */
  apply(
    change: StateChange,
    state: S,
    timers: TimerTable,
    changedAt: LogIndex,
    index: LogIndex,
  ): { readonly state: S } | null {
    const isInOrder =
      change.type === "initial" ? this.origin === null : this.origin !== null && change.version === this.version + 1;
    if (!isInOrder || (change.after ?? changedAt) !== changedAt) {
      this.hasSkippedInitial ||= change.type === "initial" && change.version > this.version;
      return null;
    }
    const next = change.type === "initial" ? this.adopted(state, change, changedAt) : this.tryNext(state);
    if (change.format === TIMER_EDITS_FORMAT) timers.edit(this.tryTimers(timers, changedAt));
    const { hasState = false, firstMigration = 0 } = this.origin ?? {};
    this.tried = this.triedTimers = null;
    this.known = change.type === "initial" ? change.stateVersion : change.version;
    this.origin =
      change.type === "initial"
        ? { initial: change.initial, hasState: change.state !== null, firstMigration }
        : { initial: change.initial, hasState, firstMigration: firstMigration || change.version };
    this.changes.next({ change, index });
    return { state: next };
  }

  /** Call it before `restore`. A snapshot without a lineage has the highest version of its actions. */
  expectSnapshot(versionOfActions: number, format: number): void {
    this.expected = { versionOfActions, format };
  }

  /** Call it after a restore. */
  takeFormatOfSnapshot(): void {
    this.isStrict = this.expected.format >= STRICT_FORMAT;
    this.tried = this.triedTimers = null;
  }

  restore(lineage: Lineage | null, version?: number): void {
    this.known = lineage?.version ?? version ?? this.expected.versionOfActions;
    this.hasSkippedInitial = version !== undefined;
    this.origin = lineage?.origin ?? null;
    this.source = "stored";
    this.tried = this.triedTimers = null;
  }

  reset(): void {
    this.known = this.origin = this.tried = this.triedTimers = null;
    this.source = "option";
    this.hasSkippedInitial = false;
  }

  /** A member that has the logged state already keeps its objects, which a `stateCodec` might not bring back. */
  private adopted(
    state: S,
    { state: logged, stateVersion, format }: StateChange & { readonly type: "initial" },
    changedAt: LogIndex,
  ): S {
    // A snapshot from before the first action holds an older `initial`. Members without that snapshot use their option.
    if (logged === null && changedAt === 0 && this.version < Math.min(stateVersion, this.newest)) {
      this.reset();
      return this.begun(this.program.initial, stateVersion);
    }
    if (logged === null) return this.begun(state, stateVersion);
    const form = this.formOf(stateVersion);
    const mayBeSame = !this.hasWrongBeginning;
    this.source = "stored";
    const isSame = mayBeSame && form === this.formOf() && this.isEncodedAs(state, logged, format === STRICT_FORMAT);
    return isSame ? state : form.decode(logged);
  }

  private isEncodedAs(state: S, bytes: Uint8Array, isStrict: boolean): boolean {
    try {
      const own = this.formOf().encode(state, bytes.length, isStrict);
      return own?.length === bytes.length && own.every((byte, at) => byte === bytes[at]);
    } catch {
      return false; // a replay from another `initial` may have made anything
    }
  }

  private migrated(state: S, version: number): S {
    const up = this.migration(version).up as (old: S) => S;
    const [from, to] = [this.formOf(version - 1), this.formOf(version)];
    return this.blaming(`migrations.${version}.up`, up, () =>
      to.adopted(checkedState(up(from.lent(state)), "`up`"), from.isFrozen ? state : undefined),
    );
  }

  private migration(version: number): Migration {
    const migration = this.migrations[version];
    if (migration !== undefined) return migration;
    const allowed = `the migration from version ${version - 1}, which this node's state has; put it back. ${fillTheGap(version)}. ${START_AFRESH}`;
    throw new ConfigError([{ option: `migrations.${version}`, value: undefined, allowed }]);
  }

  /** Runs a function of a migration by the rules of the log. @throws {ConfigError} that names the option, if it throws. */
  private blaming<T>(option: string, value: unknown, work: () => T): T {
    try {
      return this.isStrict ? work() : leniently(work);
    } catch (cause) {
      this.bugs.noteMigration(cause, option);
      const error = new ConfigError([{ option, value, allowed: "a function that accepts the cluster's state" }]);
      throw Object.assign(error, { message: `${option} has failed: ${safeMessageOf(cause)}`, cause });
    }
  }
}
