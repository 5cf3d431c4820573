import { Durability } from "../../lib/core/durability.js";
import { Entries } from "../../lib/core/entries.js";
import { RaftLog } from "../../lib/core/log.js";
import type { RaftMessage } from "../../lib/core/messages.js";

const MESSAGE: RaftMessage = { type: "voteReply", term: 2, granted: true };
const HARD_STATE = { term: 2, votedFor: "a" };

function setUp(durable = 0): { log: RaftLog; disk: Durability; append: (term: number, count: number) => void } {
  const log = new RaftLog();
  const disk = new Durability();
  const append = (term: number, count: number): void => {
    for (let i = 0; i < count; i += 1)
      log.append(Entries.of([{ index: log.last.index + 1, term, kind: "command", payload: new Uint8Array(0) }]));
  };
  append(1, durable);
  disk.restore({ term: 1, votedFor: null }, durable);
  return { log, disk, append };
}

function cut(log: RaftLog, disk: Durability, after: number): void {
  log.truncateAfter(after);
  disk.stageTruncate(after);
}

describe("Durability", () => {
  it("doesn’t mistake a truncated entry for a new entry with the same index and term", () => {
    const { log, disk, append } = setUp(4);
    append(2, 4); //                              write 1: 5..8 of term 2
    expect(disk.takeWrite(HARD_STATE, log)).toMatchObject({ id: 1, truncateAfter: null, hardState: null });
    cut(log, disk, 5);
    append(3, 2); //                              write 2: truncates after 5; 6..7 of term 3
    expect(disk.takeWrite(HARD_STATE, log)).toMatchObject({ id: 2, truncateAfter: 5 });
    cut(log, disk, 4);
    append(2, 1); //                              write 3: truncates after 4; a new 5 of term 2 (Raft never does this)
    expect(disk.takeWrite(HARD_STATE, log)).toMatchObject({ id: 3, truncateAfter: 4 });
    expect(disk.complete(1)).toMatchObject({ persistedIndex: null });
    expect(disk.persistedIndex).toBe(4);
    expect(disk.complete(2)).toMatchObject({ persistedIndex: null });
    expect(disk.complete(3)).toMatchObject({ persistedIndex: 5 });
  });

  it("counts all earlier writes as complete when a write is complete", () => {
    const { log, disk, append } = setUp();
    append(1, 1);
    disk.takeWrite(HARD_STATE, log);
    disk.stageHardState(true);
    disk.takeWrite(HARD_STATE, log);
    append(2, 2);
    disk.takeWrite(HARD_STATE, log);
    expect(disk.complete(2)).toEqual({ hardState: HARD_STATE, persistedIndex: 1, released: [] });
    expect([disk.persistedTerm, disk.persistedVote, disk.isHardStateDurable]).toEqual([2, "a", true]);
    expect(disk.complete(3)).toMatchObject({ hardState: null, persistedIndex: 3 });
    expect(disk.complete(3)).toMatchObject({ persistedIndex: null });
  });

  it("doesn’t truncate the log on disk if the removed entries were never written", () => {
    const { log, disk, append } = setUp(4);
    append(2, 3);
    cut(log, disk, 5);
    append(3, 1);
    const write = disk.takeWrite(HARD_STATE, log);
    expect(write).toMatchObject({ truncateAfter: null });
    expect(write?.entries.map(({ index, term }) => [index, term])).toEqual([
      [5, 2],
      [6, 3],
    ]);
    expect(disk.takeWrite(HARD_STATE, log)).toBeNull();
  });

  it("truncates the log on disk once, at the lower index, after two truncations in memory", () => {
    const { log, disk, append } = setUp(4);
    cut(log, disk, 2);
    append(2, 2);
    cut(log, disk, 3);
    expect(disk.persistedIndex).toBe(2);
    expect(disk.takeWrite(HARD_STATE, log)).toMatchObject({ truncateAfter: 2, entries: [{ index: 3, term: 2 }] });
  });

  it("holds each message until the term and vote that it depends on are durable", () => {
    const { log, disk } = setUp();
    expect(disk.hold("b", MESSAGE)).toBe(false);
    disk.stageHardState(true);
    expect(disk.hold("b", MESSAGE)).toBe(true);
    disk.takeWrite(HARD_STATE, log);
    expect(disk.hold("c", MESSAGE)).toBe(true); // write 1 is under way
    disk.stageHardState(false);
    expect(disk.hold("d", MESSAGE)).toBe(true); // depends on write 2
    disk.takeWrite(HARD_STATE, log);
    expect(disk.complete(1).released.map(({ to }) => to)).toEqual(["b", "c"]);
    expect(disk.isHardStateDurable).toBe(false);
    expect(disk.complete(2).released.map(({ to }) => to)).toEqual(["d"]);
    expect(disk.hold("e", MESSAGE)).toBe(false);
  });

  it("drops held messages when the term changes, and keeps them when only the vote changes", () => {
    const { log, disk } = setUp();
    disk.stageHardState(true);
    disk.hold("b", MESSAGE);
    disk.stageHardState(true);
    disk.hold("c", MESSAGE);
    disk.stageHardState(false);
    disk.takeWrite(HARD_STATE, log);
    expect(disk.complete(1).released.map(({ to }) => to)).toEqual(["c"]);
  });

  it("ignores the completion of a write that began before a snapshot replaced the log", () => {
    const { log, disk, append } = setUp(2);
    append(2, 5);
    disk.takeWrite(HARD_STATE, log);
    log.restart({ index: 5, term: 2 });
    disk.restart(5);
    expect(disk.persistedIndex).toBe(5);
    expect(disk.complete(1)).toMatchObject({ persistedIndex: null });
    append(2, 1);
    expect(disk.takeWrite(HARD_STATE, log)).toMatchObject({ truncateAfter: null, entries: [{ index: 6 }] });
  });
});
