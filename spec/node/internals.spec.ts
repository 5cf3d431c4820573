import {
  ConfigError,
  type ObservedNode,
  onSchedule,
  openSession,
  pipeTransitions,
  waitFor,
  whileLeader,
} from "../../lib/index.js";
import { opsHandler, storeHandler } from "../../lib/ops/http/index.js";
import { saveBackup } from "../../lib/ops/recovery/index.js";
import { traceProposals } from "../../lib/ops/telemetry/opentelemetry.js";
import { openTestStores } from "../../lib/testing/index.js";

const NODE_MEMBERS = ["id", "events", "metrics", "serverMetrics", "propose", "read", "takeSnapshot", "exportSnapshot"];

/** Has the public members of a real store and its node, and nothing else. */
async function withDouble(use: (node: never, store: never) => unknown): Promise<void> {
  await using cluster = await openTestStores({
    ids: ["a"],
    reducer: (sum: number, by: number) => sum + by,
    initial: 0,
  });
  const real = await cluster.leader();
  const node = Object.fromEntries(NODE_MEMBERS.map((name) => [name, Reflect.get(real.node, name) as unknown]));
  const store = { node, events: real.events, metrics: real.metrics, dispatch: () => real.dispatch(1) };
  await use(node as never, store as never);
}

describe("a hand-made double", () => {
  const job = () => Promise.resolve();

  it.each<[string, (source: never) => unknown]>([
    ["whileLeader", (source) => whileLeader(source, job)],
    ["onSchedule", (source) => onSchedule(source, "* * * * *", job, { name: "x" })],
    ["openSession", (source) => openSession(source)],
    ["opsHandler", (source) => opsHandler(source)],
    ["storeHandler", (source) => storeHandler(source, { authorize: () => "write" })],
    ["saveBackup", (source) => saveBackup(source, "never-written")],
    ["pipeTransitions", (source) => pipeTransitions(source, "x", job)],
    ["traceProposals", (source) => traceProposals(source)],
  ])("gets a ConfigError from %s", (_, call) =>
    withDouble(async (node, store) => {
      for (const double of [node, store])
        await expect((async () => call(double))()).rejects.toMatchObject({
          constructor: ConfigError,
          problems: [{ option: expect.stringMatching(/^(node|store)$/) as unknown }],
        });
    }),
  );

  it("is refused by pipeTransitions also if it is a copy of a store", async () => {
    await using cluster = await openTestStores({ ids: ["a"], reducer: (sum: number) => sum, initial: 0 });
    const copy = Object.assign({}, await cluster.leader());
    expect(() => pipeTransitions(copy, "x", job)).toThrow(ConfigError);
  });

  it("is enough for waitFor, which only observes", () =>
    withDouble(async (node) =>
      expect((await waitFor(node as ObservedNode, ({ role }) => role === "leader")).nodeId).toBe("a"),
    ));
});
