import { promises, type StatsFs } from "node:fs";
import { firstValueFrom, skip } from "rxjs";
import { roomOf, volumeOf } from "../../../../lib/node/storage/file/volume.js";

const [MIB, GIB] = [2 ** 20, 2 ** 30];
const answer = (stats: object) => jest.spyOn(promises, "statfs").mockResolvedValue(stats as StatsFs);
afterEach(() => jest.restoreAllMocks());

it.each([
  ["frsize, as on a mount of Docker Desktop", { bsize: MIB, frsize: 4_096 }],
  ["bsize, if the runtime has no frsize", { bsize: 4_096 }],
  ["bsize, if the file system leaves frsize at 0", { bsize: 4_096, frsize: 0 }],
])("the blocks of a volume have the size %s", async (_, sizes) => {
  answer({ ...sizes, blocks: 262_144, bavail: 25_600 });
  expect(await volumeOf("data")).toEqual({ freeBytes: 100 * MIB, totalBytes: GIB });
});

it("a small state wants at most 4 GiB of a huge volume to be free", async () => {
  answer({ bsize: GIB, blocks: 100_000, bavail: 3 });
  const shortage = await firstValueFrom(roomOf("data", () => MIB).pipe(skip(1)));
  expect(shortage).toEqual({ freeBytes: 3 * GIB, marginBytes: -GIB });
});

it("a disk that has room reports its free space and its margin too", async () => {
  answer({ bsize: GIB, blocks: 100_000, bavail: 30 });
  const room = await firstValueFrom(roomOf("data", () => MIB).pipe(skip(1)));
  expect(room).toEqual({ freeBytes: 30 * GIB, marginBytes: 26 * GIB });
});
