import { NO_CONFIGURATION } from "../../../lib/core/configuration.js";
import type { RaftEventBody } from "../../../lib/core/events.js";
import { DiskWatch } from "../../../lib/node/engine/databases/disk-watch.js";
import { VirtualClock } from "../../../lib/testing/index.js";

test("a disk is reported full once, until both the log and the database have room again", async () => {
  const clock = new VirtualClock();
  const events: RaftEventBody[] = [];
  const report = (event: RaftEventBody) => void events.push(...watch.joined([event]));
  const core = { id: "a", term: 1, configuration: NO_CONFIGURATION, isStorageFull: false };
  let shortage: string | null = "no room";
  const room = { marginBytes: -1, isGrowthRefused: false, isApplyBlocked: false };
  const survey = async () => ({ ...room, facts: {}, databaseBytes: 9, freeBytes: 1, shortage, versionConflict: null });
  const watch: DiskWatch = new DiskWatch(
    { clock, core, loop: { report } } as never,
    { survey } as never,
    { share: jest.fn() } as never,
    { notePressure: jest.fn() },
    { note: jest.fn() },
    jest.fn(),
  );
  const next = () => clock.advance(1_000).then(() => events.splice(0));
  watch.noteLogUsage({ logBytes: 1, snapshotBytes: 0, stateBytes: 0 });
  watch.survey();
  expect((await next()).slice(1)).toMatchObject([
    { type: "StorageMeasured", logBytes: 1, databaseBytes: 9, freeBytes: 1, isLogFull: false },
    { type: "StorageFull", isOnlyGrowthRefused: true },
  ]);

  core.isStorageFull = true;
  report({ type: "StorageFull", term: 1, error: "ENOSPC" });
  shortage = null;
  expect(await next()).toMatchObject([{ type: "StorageMeasured", isLogFull: true }]);

  core.isStorageFull = false;
  report({ type: "StorageFreed", term: 1 });
  expect(await next()).toMatchObject([{ type: "StorageFreed" }, { type: "StorageMeasured", isLogFull: false }]);
});
