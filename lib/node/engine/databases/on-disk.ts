import { passComparable } from "../../../base/comparable.js";
import { DATABASE, type LocalDatabase, type Mark, type Owner, type SnapshotKind } from "../../../base/database.js";
import type { DiskMachine } from "../../../base/disk-machine.js";
import { ConfigError, messageOf, OutdatedError, StoppedError, StorageError } from "../../../base/errors.js";
import { type Committed, isPromise, type StateMachine } from "../../../base/ports.js";
import { type LogId, type LogIndex, ORIGIN } from "../../../core/entry.js";
import { decodeMark, encodeMark } from "./mark.js";
import { REJOIN } from "./start.js";

const METHODS = ["open", "apply", "sync", "snapshot", "restore", "close"] as const;

/**
 * Makes the `stateMachine` of a node from a machine that keeps its state in a database. The node opens and closes the
 * database, and never deletes it. A restart goes on where the database stands, and a start that finds the wrong
 * database is refused. In place of snapshots, the node saves small checkpoints. It copies the whole state only for a
 * peer or a backup, and needs room for one such copy in its data directory.
 *
 * Pass the result to a node or to `withSessions`, and don't call it yourself. To add behaviour, wrap `machine`.
 *
 * @throws {ConfigError} if `machine` lacks a method.
 * @example
 * const stateMachine = withSessions(onDisk(new Ledger('./data/a/state')), { resultCodec: msgpackCodec() });
 * const node = await openRaftNode({ id: 'a', peers, dataDir: './data/a', stateMachine });
 */
export function onDisk<C, R, Q = never, A = never>(machine: DiskMachine<C, R, Q, A>): StateMachine<C, R, Q, A> {
  return onDiskInParts(machine, null);
}

/** What a database of rxraft itself knows about its entries. */
export interface EntryRules<C, R> {
  /** True if the command needs a batch and a mark of its own. */
  isAlone(command: C): boolean;
  /** Takes the place of `results`, for a database that stores no result which the entry itself holds. */
  resultOf(entry: Committed<C>): R;
}

/** Like `onDisk`, with `EntryRules`. */
export function onDiskInParts<C, R, Q, A>(
  machine: DiskMachine<C, R, Q, A>,
  rules: EntryRules<C, R> | null,
): StateMachine<C, R, Q, A> {
  const given = Object(machine) as Readonly<Record<string, unknown>>;
  const missing = METHODS.filter((method) => typeof given[method] !== "function");
  if (missing.length > 0)
    throw new ConfigError([
      { option: "machine", value: machine, allowed: `an object that has ${missing.join("(), ")}()` },
    ]);
  const database = new MarkedDatabase(machine, rules);
  const stateMachine: StateMachine<C, R, Q, A> = {
    apply: (batch) => database.apply(batch),
    snapshot: () => database.snapshot(),
    restore: (chunks) => database.restore(chunks),
    reset: () => database.reset(),
    ...(machine.prepare && { prepare: machine.prepare.bind(machine) }),
    ...(machine.query && { query: machine.query.bind(machine) }),
  };
  passComparable(machine, stateMachine);
  return Object.assign(stateMachine, { [DATABASE]: database });
}

/** Keeps the node's side of the contract of `DiskMachine`: one call at a time, and a mark that never moves back. */
class MarkedDatabase<C, R> implements LocalDatabase {
  isWrapped = false;
  /** Null while the database is closed. */
  private owner: Owner | null = null;
  private reached: LogId = ORIGIN;
  /** After an error, the state may not be the one that `reached` describes. So no further call may store a mark. */
  private refusal: { readonly error: unknown } | null = null;
  /** Resolves when all calls so far have ended; null if they have. */
  private busy: Promise<void> | null = null;
  private nextSnapshot: SnapshotKind | null = null;
  private nextRestore: { readonly last: LogId | null } | null = null;
  private copy: Copy | null = null;
  /** Lets the calls go on that wait for a `still copy`. */
  private resume = (): void => undefined;

  constructor(
    private readonly machine: DiskMachine<C, R, never, unknown>,
    private readonly rules: EntryRules<C, R> | null,
  ) {}

  get hasResults(): boolean {
    return this.machine.results !== undefined;
  }

  async open(owner: Owner): Promise<Mark | null> {
    return await this.inTurn(async () => {
      if (this.owner !== null)
        throw new StorageError("open", "another node uses this state machine; give each node a database of its own");
      const text = await this.machine.open();
      try {
        const mark = decodeMark(text);
        this.owner = owner;
        this.reached = mark ?? ORIGIN;
        this.refusal = null;
        return mark;
      } catch (error) {
        await this.machine.close();
        throw error;
      }
    });
  }

  /** The wrappers reset their state in memory. The database stays as it is. */
  reset(): void {
    if (this.owner === null) throw misused("reset");
  }

  apply(batch: readonly Committed<C>[]): readonly R[] | Promise<readonly R[]> {
    return this.change(() => {
      const isKnown = ({ index }: Committed<C>): boolean => index <= this.reached.index;
      if (batch[0] === undefined || !isKnown(batch[0])) return this.applyNew(batch);
      const known = batch.filter(isKnown);
      return this.recall(known).then(async (old) => [...old, ...(await this.applyNew(batch.slice(known.length)))]);
    });
  }

  async sync(last: LogId, keepResultsAfter: LogIndex): Promise<void> {
    await this.change(() => {
      if (last.index > this.reached.index) this.reached = last;
      return this.machine.sync(this.markAt(this.reached), keepResultsAfter);
    });
  }

  async expectSnapshot(kind: SnapshotKind): Promise<void> {
    this.nextSnapshot = kind;
  }

  snapshot(): AsyncIterable<Uint8Array> {
    const kind = this.nextSnapshot;
    this.nextSnapshot = null;
    if (kind === null) throw misused("snapshot");
    if (kind === "checkpoint") return noBytes();
    // Later batches wait for their turn, so the copy has the state of this moment.
    const begun = Promise.resolve(
      this.inTurn(async () => {
        await this.closeCopy();
        this.requireUsable();
        return (this.copy = new Copy(this.machine.snapshot()));
      }),
    );
    begun.catch(() => undefined); // the reader gets the error, if there is a reader
    if (kind === "copy") return readCopy(begun, () => undefined);
    const isRead = new Promise<void>((resolve) => (this.resume = resolve));
    void this.inTurn(() => isRead);
    return readCopy(begun, this.resume);
  }

  async endCopy(): Promise<void> {
    this.resume();
    await this.inTurn(() => this.closeCopy());
  }

  async expectRestore(last: LogId | null): Promise<void> {
    this.nextRestore = { last };
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    if (this.nextRestore === null) throw misused("restore");
    const { last } = this.nextRestore;
    this.nextRestore = null;
    if (last === null) return;
    await this.change(async () => {
      await this.closeCopy();
      await this.machine.restore(this.untilClosing(chunks), this.markAt(last));
      this.reached = last;
    });
  }

  async close(): Promise<void> {
    if (this.owner !== null) this.refusal = { error: new StoppedError("stopped") };
    this.resume();
    await this.inTurn(async () => {
      if (this.owner === null) return;
      this.owner = null;
      await this.closeCopy().finally(async () => this.machine.close());
    });
  }

  private applyNew(batch: readonly Committed<C>[]): readonly R[] | Promise<readonly R[]> {
    const { rules } = this;
    const alone = rules === null ? -1 : batch.findIndex(({ command }) => rules.isAlone(command));
    if (alone < 0 || batch.length === 1) return this.applyPart(batch);
    const end = Math.max(alone, 1);
    const applyRest = (first: readonly R[]): readonly R[] | Promise<readonly R[]> => {
      const rest = this.applyNew(batch.slice(end));
      return isPromise(rest) ? rest.then((late) => [...first, ...late]) : [...first, ...rest];
    };
    const first = this.applyPart(batch.slice(0, end));
    return isPromise(first) ? first.then(applyRest) : applyRest(first);
  }

  private applyPart(batch: readonly Committed<C>[]): readonly R[] | Promise<readonly R[]> {
    const last = batch.at(-1);
    if (last === undefined) return [];
    const advance = (results: readonly R[]): readonly R[] => {
      this.reached = { index: last.index, term: last.term };
      return results;
    };
    const results = this.machine.apply(batch, this.markAt(last));
    return isPromise(results) ? results.then(advance) : advance(results);
  }

  /** Only a start meets commands that are applied already. No caller waits for them, but a wrapper may. */
  private async recall(known: readonly Committed<C>[]): Promise<readonly R[]> {
    if (this.machine.results === undefined) return new Array<R>(known.length);
    const indexes = known.map(({ index }) => index);
    try {
      const { rules } = this;
      const results = rules ? known.map((entry) => rules.resultOf(entry)) : await this.machine.results(indexes);
      if (results.length === indexes.length) return results;
      throw new Error(`results() must return one result for each index, but returned ${results.length}`);
    } catch (cause) {
      const problem = `the database has not returned the results of entries ${indexes[0]} to ${indexes.at(-1)} (${messageOf(cause)})`;
      throw new StorageError("open", `${problem}. Check results() and sync(), and the disk. ${REJOIN}`, { cause });
    }
  }

  private async *untilClosing(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of chunks) {
      this.requireUsable();
      yield chunk;
    }
  }

  private async closeCopy(): Promise<void> {
    const { copy } = this;
    this.copy = null;
    await copy?.close();
  }

  private markAt({ index, term }: LogId): string {
    return encodeMark({ ...this.requireUsable(), index, term });
  }

  private requireUsable(): Owner {
    if (this.refusal !== null) throw this.refusal.error;
    if (this.owner === null) throw misused("apply");
    return this.owner;
  }

  /** Like `inTurn`, for a step that may change the database. */
  private change<T>(step: () => T | Promise<T>): T | Promise<T> {
    const refuseFromNowOn = (error: unknown): never => {
      // A machine that is too old for an entry has applied nothing of the batch, and gets the entries before it again.
      // But a wrapper has seen them by then, and would leave them out as retries: the mark must not pass them.
      const mayGoOn = error instanceof OutdatedError && error.index !== null && !this.isWrapped;
      if (!mayGoOn) this.refusal ??= { error };
      throw error;
    };
    return this.inTurn(() => {
      this.requireUsable();
      try {
        const outcome = step();
        return isPromise(outcome) ? outcome.catch(refuseFromNowOn) : outcome;
      } catch (error) {
        return refuseFromNowOn(error);
      }
    });
  }

  /** Runs a step after all earlier ones. A machine that answers synchronously causes no promise. */
  private inTurn<T>(step: () => T | Promise<T>): T | Promise<T> {
    const outcome = this.busy === null ? step() : this.busy.then(step);
    if (!isPromise(outcome)) return outcome;
    const end = (): void => {
      if (this.busy === busy) this.busy = null;
    };
    const busy = outcome.then(end, end); // the caller gets the error
    this.busy = busy;
    return outcome;
  }
}

/** A snapshot of the machine that can be closed at any moment, by somebody who is not its reader. */
class Copy {
  private readonly source: AsyncIterator<Uint8Array>;
  private latest: Promise<IteratorResult<Uint8Array>> | null = null;
  private isClosed = false;

  constructor(chunks: AsyncIterable<Uint8Array>) {
    this.source = chunks[Symbol.asyncIterator]();
  }

  next(): Promise<IteratorResult<Uint8Array>> {
    if (this.isClosed)
      throw new StorageError("snapshot", "the database was closed or replaced while it was copied; try again");
    return (this.latest = this.source.next());
  }

  /** A generator that has not started would skip its `finally` blocks. */
  async close(): Promise<void> {
    this.isClosed = true;
    await Promise.allSettled([this.latest ?? this.source.next()]); // an error of reading is the reader's
    await this.source.return?.();
  }
}

async function* readCopy(begun: Promise<Copy>, onEnd: () => void): AsyncGenerator<Uint8Array> {
  try {
    const copy = await begun;
    for (let next = await copy.next(); next.done !== true; next = await copy.next()) yield next.value;
  } finally {
    onEnd();
  }
}

async function* noBytes(): AsyncGenerator<Uint8Array> {
  yield* [];
}

function misused(method: string): StorageError {
  return new StorageError(
    method,
    "this state machine is from onDisk(), and no node has opened its database for this call; pass it straight to the node or to withSessions(), and wrap the DiskMachine instead. A directory of version 2 must first be migrated with a state machine in memory",
  );
}
