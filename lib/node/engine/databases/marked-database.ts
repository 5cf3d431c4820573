import { noChunks, restoring } from "../../../base/chunks.js";
import type { CopyPurpose, DatabaseFiles, Shrunk } from "../../../base/database-files.js";
import type { LocalDatabase, Mark, Owner, SnapshotKind, Wrapper } from "../../../base/database.js";
import type { DiskMachine } from "../../../base/disk-machine.js";
import { messageOf, OutdatedError, StoppedError, StorageError, StorageFullError } from "../../../base/errors.js";
import { type CallSignal, type Committed, isPromise } from "../../../base/ports.js";
import { noteRunning } from "../../../base/running-machines.js";
import { type LogId, type LogIndex, ORIGIN } from "../../../core/entry.js";
import { Copy, readCopy } from "./machine-copy.js";
import { CopiesWithHead } from "./copies-with-head.js";
import { decodeMark, encodeMark } from "./mark.js";
import type { OwnDatabase, OwnDisk } from "./own-database.js";
import { REJOIN } from "./start.js";

/** Keeps the node's side of the contract of `DiskMachine`: one call at a time, and a mark that never moves back. */
export class MarkedDatabase<C, R> implements LocalDatabase {
  wrapper: Wrapper | null = null;
  readonly files: DatabaseFiles | undefined;
  /** Null while the database is closed. */
  private owner: Owner | null = null;
  private reached: LogId = ORIGIN;
  /** After an error, the state may not be the one that `reached` describes. So no further call may store a mark. */
  private refusal: { readonly error: unknown } | null = null;
  /** Resolves when all calls so far have ended; null if they have. */
  private busy: Promise<void> | null = null;
  private nextSnapshot: SnapshotKind | null = null;
  private nextRestore: { readonly last: LogId | null; readonly isReceived: boolean } | null = null;
  private copy: Copy | null = null;
  private readonly fileCopies: CopiesWithHead | null;

  constructor(
    private readonly machine: DiskMachine<C, R, never, unknown>,
    private readonly own: OwnDatabase<C, R> | null,
  ) {
    this.fileCopies = own && new CopiesWithHead(() => this.disk, own.clock);
    this.files = this.fileCopies === null ? undefined : this.ownFiles(this.fileCopies);
  }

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

  /** @throws {StorageFullError} only with `files`. That is the one error after which the database stays usable. */
  async sync(last: LogId, keepResultsAfter: LogIndex): Promise<void> {
    let shortage = null as StorageFullError | null;
    await this.change(() => {
      if (last.index > this.reached.index) this.reached = last;
      try {
        return this.machine.sync(this.markAt(this.reached), keepResultsAfter);
      } catch (cause) {
        if (this.own?.disk.isOutOfRoom(cause) !== true) throw cause;
        shortage = new StorageFullError("the database has no room for a checkpoint", { cause });
      }
    });
    if (shortage !== null) throw shortage;
  }

  /** Batches wait for the shrinking, but not for the copies that it waits for. */
  async shrink(signal: CallSignal): Promise<Shrunk> {
    for (;;) {
      await this.disk.whenThawed(signal);
      const shrunk = await this.inTurn(() => this.disk.shrink(signal));
      if (shrunk !== null) return shrunk;
    }
  }

  async expectSnapshot(kind: SnapshotKind): Promise<void> {
    this.nextSnapshot = kind;
  }

  snapshot(): AsyncIterable<Uint8Array> {
    const kind = this.nextSnapshot;
    this.nextSnapshot = null;
    if (kind === null) throw misused("snapshot");
    if (kind === "checkpoint") return noChunks();
    // Later batches wait for their turn, so the copy has the state of this moment.
    const begun = Promise.resolve(
      this.inTurn(async () => {
        await this.closeCopy();
        this.requireUsable();
        return (this.copy = new Copy(this.machine.snapshot()));
      }),
    );
    begun.catch(() => undefined); // the reader gets the error, if there is a reader
    return readCopy(begun);
  }

  async endCopy(): Promise<void> {
    await this.inTurn(() => this.closeCopy());
  }

  async expectRestore(last: LogId | null, isReceived = false): Promise<void> {
    this.nextRestore = { last, isReceived };
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    if (this.nextRestore === null) throw misused("restore");
    const { last, isReceived } = this.nextRestore;
    this.nextRestore = null;
    if (last === null) return;
    await this.change(async () => {
      await this.closeCopy();
      if (isReceived) await this.disk.adopt(last);
      else await restoring(this.machine.restore(this.untilClosing(chunks), this.markAt(last)));
      this.reached = last;
    });
  }

  async close(): Promise<void> {
    if (this.owner !== null) {
      this.refusal = { error: new StoppedError("stopped") };
      this.own?.disk.expectClose();
    }
    const closed = this.inTurn(async () => {
      if (this.owner === null) return;
      this.owner = null;
      this.fileCopies?.forget();
      await this.closeCopy().finally(async () => this.machine.close());
    });
    noteRunning(this.machine, closed);
    await closed;
  }

  private applyNew(batch: readonly Committed<C>[]): readonly R[] | Promise<readonly R[]> {
    const { own } = this;
    const alone = own === null ? -1 : batch.findIndex(({ command }) => own.isAlone(command));
    if (alone < 0 || batch.length === 1) return this.applyPart(batch);
    return this.applyInTwo(batch, Math.max(alone, 1));
  }

  private applyInTwo(batch: readonly Committed<C>[], end: number): readonly R[] | Promise<readonly R[]> {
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
    const results = this.applyWhenRoom(batch, last);
    return isPromise(results) ? results.then(advance) : advance(results);
  }

  /** A committed entry can't be refused. So it waits for room, as a write to the log does. */
  private applyWhenRoom(
    batch: readonly Committed<C>[],
    last: LogId,
    waitedMs = 0,
  ): readonly R[] | Promise<readonly R[]> {
    const mark = this.markAt(last);
    try {
      return this.machine.apply(batch, mark);
    } catch (error) {
      if (this.own?.disk.isOutOfRoom(error) !== true) throw error;
      if (batch.length > 1) return this.applyInTwo(batch, batch.length >> 1); // a part needs smaller journals
      return this.disk.whenRoomier(waitedMs).then((ms) => this.applyWhenRoom(batch, last, ms));
    }
  }

  private ownFiles(copies: CopiesWithHead): DatabaseFiles {
    // The array keeps later batches from waiting for more than the beginning.
    const beginFile = async (id: number, purpose: CopyPurpose): Promise<number> =>
      (await this.inTurn(() => [this.disk.beginCopy(id, purpose)] as const))[0];
    return {
      beginCopy: async (id, purpose) => {
        this.nextSnapshot = "checkpoint";
        return await copies.begin(id, (this.wrapper ?? this).snapshot(), beginFile(id, purpose));
      },
      readCopy: (id, offset) => copies.read(id, offset),
      endCopy: async (id) => {
        copies.forget(id);
        if (this.owner !== null) this.own?.disk.endCopy(id);
      },
      receive: (chunks, last, bytes) => this.disk.receive(chunks, last, bytes, this.markAt(last)),
      keepReceived: async (last) => this.disk.keepReceived(last),
      survey: async (cluster) => this.disk.survey(cluster),
    };
  }

  private get disk(): OwnDisk {
    this.requireUsable();
    return (this.own as OwnDatabase<C, R>).disk;
  }

  /** Only a start meets commands that are applied already. No caller waits for them, but a wrapper may. */
  private async recall(known: readonly Committed<C>[]): Promise<readonly R[]> {
    if (this.machine.results === undefined) return new Array<R>(known.length);
    const indexes = known.map(({ index }) => index);
    try {
      const { own } = this;
      const results = own ? known.map((entry) => own.resultOf(entry)) : await this.machine.results(indexes);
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
      const mayGoOn = error instanceof OutdatedError && error.index !== null && this.wrapper === null;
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

function misused(method: string): StorageError {
  return new StorageError(
    method,
    "this state machine is from onDisk(), and no node has opened its database for this call; pass it straight to the node or to withSessions(), and wrap the DiskMachine instead. A directory of version 2 must first be migrated with a state machine in memory",
  );
}
