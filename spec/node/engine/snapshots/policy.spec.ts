import { NO_CONFIGURATION } from "../../../../lib/core/configuration.js";
import type { SnapshotMeta } from "../../../../lib/core/messages.js";
import type { SnapshotPolicy } from "../../../../lib/node/engine/options.js";
import { Policy } from "../../../../lib/node/engine/snapshots/policy.js";

const MIB = 1 << 20;

interface Load {
  readonly stateBytes: number;
  readonly entryBytes: number;
  /** What an entry takes on the disk; null for a storage that doesn't measure itself. Default: `entryBytes`. */
  readonly storedBytes?: number | null;
  /** How much log arrives while a snapshot is saved. */
  readonly growthBytes?: number;
  readonly diskBytes?: number;
  readonly given?: Partial<SnapshotPolicy>;
}

/** A node reduced to its sizes. */
class Model {
  readonly core = { snapshot: null as SnapshotMeta | null, compactedIndex: 0, catchUpIndex: Infinity };
  readonly policy: Policy;
  peakBytes = 0;
  private last = 0;
  private readonly storedBytes: number;

  constructor(private readonly load: Load) {
    this.storedBytes = load.storedBytes ?? load.entryBytes;
    const space = { logBytesAfter: (index: number) => this.logBytesAfter(index), freeBytes: 0 };
    const freeBytes = (): number => (load.diskBytes ?? Infinity) - this.logBytesAfter(0) - load.stateBytes;
    Object.defineProperty(space, "freeBytes", { get: freeBytes });
    this.policy = new Policy(load.given ?? {}, this.core, load.storedBytes === null ? undefined : space);
  }

  /** Writes until this many snapshots are saved. Returns the last entry of each. */
  snapshots(count: number): number[] {
    const { core, policy, load } = this;
    return Array.from({ length: count }, () => {
      while (!policy.isDue) this.apply(Math.ceil(10_000 / load.entryBytes));
      const last = { index: this.last, term: 1 };
      policy.noteBegun();
      this.apply(Math.floor((load.growthBytes ?? 0) / this.storedBytes));
      this.peakBytes = this.logBytesAfter(0) + 2 * load.stateBytes;
      core.snapshot = { last, bytes: load.stateBytes, configuration: NO_CONFIGURATION, configurationIndex: 1 };
      policy.noteSaved();
      core.compactedIndex = Math.max(core.compactedIndex, policy.compactionIndex(last.index));
      return last.index;
    });
  }

  private apply(entries: number): void {
    this.policy.noteApplied((this.last += entries), entries * this.load.entryBytes);
  }

  private logBytesAfter(index: number): number {
    return (this.last - Math.max(index, this.core.compactedIndex)) * this.storedBytes;
  }
}

describe("the default snapshot policy", () => {
  it.each<[string, Load]>([
    ["large commands", { stateBytes: MIB, entryBytes: MIB }],
    [
      "large commands in a storage that doesn't measure itself",
      { stateBytes: MIB, entryBytes: MIB, storedBytes: null },
    ],
    ["small commands that take a sector each", { stateBytes: 500 * MIB, entryBytes: 50, storedBytes: 512 }],
    ["many writes during each snapshot", { stateBytes: 1_000 * MIB, entryBytes: MIB, growthBytes: 500 * MIB }],
  ])("keeps the disk within three times the state plus 192 MiB with %s", (_, load) => {
    const model = new Model(load);
    for (const _index of [1, 2, 3, 4]) {
      model.snapshots(1);
      expect(model.peakBytes).toBeLessThanOrEqual(3 * load.stateBytes + 192 * MIB);
    }
  });

  it("takes a snapshot of a small state after 100,000 entries, and keeps 10,000", () => {
    const model = new Model({ stateBytes: MIB, entryBytes: 100 });
    expect([model.snapshots(2), model.core.compactedIndex]).toEqual([[100_000, 200_000], 190_000]);
  });

  it("takes the next snapshot only after as much log as there is state", () => {
    expect(new Model({ stateBytes: 1e8, entryBytes: 100 }).snapshots(3)).toEqual([100_000, 1_100_000, 2_100_000]);
  });

  it("takes its snapshots while they still fit on a small disk", () => {
    const model = new Model({ stateBytes: 8 * MIB, entryBytes: MIB, diskBytes: 48 * MIB });
    model.snapshots(5);
    expect(model.peakBytes).toBeLessThan(44 * MIB);
  });

  it("keeps the replay of a diverged member until its log has half of the room", () => {
    const model = new Model({ stateBytes: 8 * MIB, entryBytes: MIB, diskBytes: 1_000 * MIB });
    model.policy.keepReplay(Infinity);
    expect(model.snapshots(1)).toEqual([(1_000 - 8 - 16) / 2]);
  });

  it("keeps the log for subscribers, and as much as the bound allows if the slowest is beyond it", () => {
    const core = { snapshot: null, compactedIndex: 0, catchUpIndex: Infinity };
    const policy = new Policy({}, core, { logBytesAfter: (index) => (500 - index) * MIB, freeBytes: Infinity });
    expect([Infinity, 390, 300, 10].map((read) => policy.compactionIndex(400, read))).toEqual([368, 368, 300, 272]);
  });

  it("keeps the log for a peer that catches up, but not more than 128 MiB plus four times the state", () => {
    const model = new Model({ stateBytes: MIB, entryBytes: MIB });
    model.core.catchUpIndex = 64;
    expect([model.snapshots(3), model.core.compactedIndex]).toEqual([[64, 128, 192], 64]);
    expect([model.snapshots(1), model.core.compactedIndex]).toEqual([[256], 224]);
  });
});

it.each<[Partial<SnapshotPolicy>, number[], number]>([
  [{ entries: 10, keepEntries: 5 }, [10, 20], 15],
  [{ bytes: 50 * MIB, keepEntries: 70 }, [50, 100], 30],
  [{ entries: Infinity, keepEntries: Infinity }, [64, 128], 0],
])("the policy %j is followed exactly, whatever the size of the state", (given, snapshots, compacted) => {
  const model = new Model({ stateBytes: 1_000 * MIB, entryBytes: MIB, given });
  expect([model.snapshots(2), model.core.compactedIndex]).toEqual([snapshots, compacted]);
});
