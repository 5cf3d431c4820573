import { systemClock } from "../../../lib/base/ports.js";
import { msgpackCodec } from "../../../lib/index.js";
import { statusOf } from "../../../lib/store/coordination/pipes/backlogs.js";
import { Journal } from "../../../lib/store/coordination/pipes/journal.js";
import { pipedTransitionOf } from "../../../lib/store/pipes/piped-transition.js";
import { pageAfter, progressAfter } from "../../../lib/store/coordination/pipes/reader.js";
import { add, describeKinds, openCluster, Receiver } from "./support.js";

const identity = { history: 7, incarnations: {} };

describeKinds("the keys", (kind) => {
  it("are the same in a renamed pipe, and differ between clusters with the same options", async () => {
    const values = [];
    for (const _ of [1, 2]) {
      const [cluster, receivers] = [await openCluster(kind), [new Receiver("mail"), new Receiver("短信")]];
      for (const receiver of receivers) await receiver.pipeAll(cluster);
      await add(await cluster.leader(), "order");
      await cluster.advance(3_000);
      await cluster.close();
      const [first, second] = receivers.map((receiver) => receiver.values);
      expect(second?.[1]).toMatchObject({ key: first?.[1]?.key });
      values.push(...(first ?? []));
    }
    // The rest of a key is the id, which may be the same in both clusters.
    expect(new Set(values.map(({ key }) => key?.split("-")[0])).size).toBe(4);
    expect([...new Set(values.map(({ key }) => key))]).toEqual(Array(4).fill(expect.stringMatching(/^[\da-f-]+$/)));
  });
});

it("a key stays the same in later releases, and an overflow has another than its last transition", () => {
  const source = { name: "hook", pipes: { identity }, actionCodec: msgpackCodec(), isDatabase: false };
  const last = pipedTransitionOf({ index: 9, nth: 1, origin: "migration", time: 3 }, source);
  const gap = pipedTransitionOf({ index: 9, nth: 1, origin: "overflow", missed: 3 }, source);
  expect([last.key, gap.key]).toEqual(["403674c11c3df0b9-9-1", "86c2ec7ad9c49a6c-9-1"]);
});

it.each([
  ["is the last dropped row", { index: 50, nth: 0 }, {}],
  ["shows in the ancestry", { index: 50, nth: 1 }, { ancestry: [[3, 9] as const] }],
  ["shows in the wait for locks", { index: 50, nth: 1 }, { lockWait: { afterIndex: 9, ms: 1, isChosen: true } }],
  ["shows in the indexes", { index: 2e14, nth: 1 }, {}],
])("a dropped restore that %s comes once, wherever the next holder goes on", (_, position, traces) => {
  const journal = new Journal();
  journal.start = journal.end = { ...position, count: 4, bytes: 400 };
  const cursor = { startIndex: 5, index: 9, nth: 1, count: 1, missed: 0 };
  const read = (progress: typeof cursor) => pageAfter(progress, journal, 1, { ...identity, ...traces });
  const page = read(cursor);
  expect(page).toMatchObject([{ origin: "restored" }, { origin: "overflow", missed: 3 }]);
  const internals = { stream: { fold: { current: { membership: { effective: { identity: traces } } } } } };
  const service = { journal, internals, coordination: { clock: systemClock }, failures: new Map() };
  const { nextId } = statusOf({ ...cursor, name: "hook", bytes: 0, maxBytes: 4096 }, service as never);
  expect(nextId).toBe(`${page[0]?.index}:0`);
  for (const done of [1, 2]) expect(read(page.slice(0, done).reduce(progressAfter, cursor))).toEqual(page.slice(done));
});
