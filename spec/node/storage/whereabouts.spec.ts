import type { FileStats } from "../../../lib/node/storage/file/disk.js";
import { type Sighting, whereaboutsOf } from "../../../lib/node/storage/whereabouts.js";

const file = (ino: number, nlink: number): FileStats => ({ ino, nlink, dev: 1, size: 0, ctimeMs: 0 });
const seen = (open: FileStats, atPath: FileStats | null, target: string | null = null): Sighting => ({
  open,
  atPath,
  target,
});
const USUAL = seen(file(7, 1), file(7, 1));
const NO_LINK_COUNTS = seen(file(7, 0), file(7, 0));
const NO_INODES = seen(file(7, 1), file(8, 1));

it.each([
  ["inPlace", "link counts are always 0", NO_LINK_COUNTS, NO_LINK_COUNTS],
  ["inPlace", "its link count drops to 0, but it is at its path", NO_LINK_COUNTS, USUAL],
  ["inPlace", "inode numbers change with each call", seen(file(9, 1), file(10, 1)), NO_INODES],
  ["moved", "its path is gone, and it has a link", seen(file(7, 1), null), USUAL],
  ["moved", "its path is gone, and nothing tells more", seen(file(7, 0), null), NO_LINK_COUNTS],
  ["moved", "it is in another directory, without link counts", seen(file(7, 0), null, "/new/log"), NO_LINK_COUNTS],
  ["deleted", "it has neither path nor link", seen(file(7, 0), null), USUAL],
  ["deleted", "Linux says so, without link counts", seen(file(7, 0), null, "/data/log (deleted)"), NO_LINK_COUNTS],
  ["deleted", "Linux says so, and the link count stays", seen(file(7, 1), null, "/data/log (deleted)"), USUAL],
  ["deleted", "FUSE has hidden it", seen(file(7, 1), null, "/data/.fuse_hidden01"), USUAL],
  ["replaced", "another file has its path", seen(file(7, 1), file(8, 1)), USUAL],
])("an open file is %s if %s", (type, _, now, baseline) => {
  expect(whereaboutsOf("/data/log", now, baseline).type).toBe(type);
});
