import { Subject } from "rxjs";
import { ConfigError, messageOf } from "../../base/errors.js";
import type { LogIndex } from "../../core/entry.js";
import { checkedState } from "../checked-state.js";
import type { StateChange } from "./changes.js";
import { fillTheGap, type Migration, type Migrations } from "./migrations.js";
import type { StateForm } from "./state-form.js";

/** What the log says of `initial`. */
export interface Origin {
  /** The digest of the `initial` of the program that has last changed the state's shape. */
  readonly initial: string;
  /** False if the entry had no state. */
  readonly hasState: boolean;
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
  readonly migrations?: Migrations | undefined;
}

/**
 * Knows which shape the state of a store has, and so which reducer applies and which migrations are pending. The
 * version of the state depends only on the log: it is set by an `initial` or `migrate` entry, and rises with an accepted
 * action of a higher version, because that version has had no migration.
 */
export class Evolution<S, A> {
  /** Null until an `initial` entry has taken effect. */
  origin: Origin | null = null;
  /** The newest migration of this program; 0 for none. */
  readonly newest: number;
  /** The digest of this node's `initial`; empty if this node never logs it. */
  readonly initial: string;
  /** Emits each entry that has taken effect. */
  readonly changes = new Subject<{ readonly change: StateChange; readonly index: LogIndex }>();
  /** Null while the state is this node's own `initial`, which needs no migration. */
  private known: number | null = null;
  private versionOfActions = 0;
  private readonly oldest: number;
  private readonly migrations: Migrations;
  /** The latest result of the next migration. The entry that follows a trial must give the very state that was tried. */
  private tried: { readonly from: S; readonly to: S } | null = null;

  /** @param isLogged true if this node writes the entries, too. Other nodes only apply them. */
  constructor(
    readonly program: Program<S, A>,
    readonly form: StateForm<S>,
    readonly isLogged: boolean,
  ) {
    this.initial = isLogged ? form.digestOf(program.initial) : "";
    this.migrations = program.migrations ?? {};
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

  /** Call it before each action. Returns the reducer for an action of that version. */
  reducerFor(actionVersion: number): (state: S, action: A) => S {
    this.known ??= 0; // an action without an `initial` before it is from before any migration
    const version = Math.max(this.known, actionVersion);
    if (version >= this.newest) return this.program.reducer;
    return this.migration(Math.max(version + 1, this.oldest)).before as (state: S, action: A) => S;
  }

  /** Call it after each action that the reducer has accepted. */
  noteAccepted(actionVersion: number): void {
    if (actionVersion > this.version) this.known = actionVersion;
  }

  /** Call it when the state may have changed in place. */
  forgetTrial(): void {
    this.tried = null;
  }

  /** Returns the state in this program's shape. @throws if a migration does, or is missing. */
  upToDate(state: S, version = this.version): S {
    if (version >= this.newest) return state;
    const next = version === this.version ? this.tryNext(state) : this.migrated(state, version + 1);
    return this.upToDate(next, version + 1);
  }

  /** Returns the state after the pending migration, and changes nothing. @throws like `upToDate`. */
  tryNext(state: S): S {
    if (this.tried === null || this.tried.from !== state)
      this.tried = { from: state, to: this.migrated(state, this.version + 1) };
    return this.tried.to;
  }

  /**
   * Applies an entry. Returns the next state, or null if the entry has no effect.
   * @param changedAt the index at which the state was last changed.
   */
  apply(change: StateChange, state: S, changedAt: LogIndex, index: LogIndex): { readonly state: S } | null {
    const isInOrder =
      change.type === "initial" ? this.origin === null : this.origin !== null && change.version === this.version + 1;
    if (!isInOrder || (change.after ?? changedAt) !== changedAt) return null;
    const next = change.type === "initial" ? this.adopted(state, change.state) : this.tryNext(state);
    const hasState = change.type === "initial" ? change.state !== null : this.origin?.hasState === true;
    this.restore({
      version: change.type === "initial" ? change.stateVersion : change.version,
      origin: { initial: change.initial, hasState },
    });
    this.changes.next({ change, index });
    return { state: next };
  }

  /** Call it before `restore`. A snapshot without a lineage has the highest version of its actions. */
  expectSnapshot(versionOfActions: number): void {
    this.versionOfActions = versionOfActions;
  }

  restore(lineage: Lineage | null): void {
    this.known = lineage?.version ?? this.versionOfActions;
    this.origin = lineage?.origin ?? null;
    this.tried = null;
  }

  reset(): void {
    this.known = this.origin = this.tried = null;
  }

  /** A member that has the logged state already keeps its objects, which a `stateCodec` might not bring back. */
  private adopted(state: S, logged: Uint8Array | null): S {
    return logged === null || this.isEncodedAs(state, logged) ? state : this.form.decode(logged);
  }

  private isEncodedAs(state: S, bytes: Uint8Array): boolean {
    try {
      const own = this.form.encode(state, bytes.length);
      return own?.length === bytes.length && own.every((byte, at) => byte === bytes[at]);
    } catch {
      return false; // a replay from another `initial` may have made anything
    }
  }

  private migrated(state: S, version: number): S {
    const up = this.migration(version).up as (old: S) => S;
    try {
      return this.form.changed(state, (old) => checkedState(up(old), "`up`"));
    } catch (cause) {
      const option = `migrations.${version}.up`;
      const error = new ConfigError([{ option, value: up, allowed: "a function that accepts the cluster's state" }]);
      throw Object.assign(error, { message: `${option} has failed: ${messageOf(cause)}`, cause });
    }
  }

  private migration(version: number): Migration {
    const migration = this.migrations[version];
    if (migration !== undefined) return migration;
    const allowed = `the migration from version ${version - 1}, which this node's state has; put it back. ${fillTheGap(version)}`;
    throw new ConfigError([{ option: `migrations.${version}`, value: undefined, allowed }]);
  }
}
