import {
  ConfigError,
  describeEvent,
  type JobError,
  MemoryNetwork,
  MemoryStorage,
  msgpackCodec,
  onSchedule,
  openRaftNode,
  openReplicated,
  type ReplicatedStore,
  withSessions,
} from "../../../lib/index.js";
import {
  checkBackup,
  recoverAddresses,
  recoverLostMajority,
  restoreBackup,
  saveBackup,
} from "../../../lib/ops/recovery/index.js";
import { openTestNodes, openTestStores, type TestCluster } from "../../../lib/testing/index.js";

const last = { reducer: (_: unknown, action: unknown) => action, initial: null as unknown };
let cluster: TestCluster<ReplicatedStore<unknown, unknown>>;
let store: ReplicatedStore<unknown, unknown>;
beforeAll(async () => {
  cluster = await openTestStores({ ids: ["a"], ...last });
  store = cluster.member("a");
});
afterAll(() => cluster[Symbol.asyncDispose]());

const missing = undefined as never;
const peers = { a: "127.0.0.1:1" };
const node = { id: "a", peers, storage: new MemoryStorage(), transport: new MemoryNetwork().transport() };

it.each<[string, () => unknown]>([
  ["onCreated", () => openRaftNode(missing, {} as never)],
  ["onCreated", () => openReplicated({ node, ...last, onCreated: {} as never })],
  ["options", () => onSchedule(store, "0 3 * * *", () => undefined, null as never)],
  ["machine", () => withSessions(missing, { resultCodec: msgpackCodec() })],
  ["event", () => describeEvent(missing)],
  ["file", () => saveBackup(store, missing)],
  ["file", () => checkBackup(missing)],
  ["file", () => restoreBackup(missing, { id: "a", peers, dataDir: "unused" })],
  ["dataDir", () => restoreBackup("unused", { id: "a", peers, dataDir: missing })],
  ["peers", () => restoreBackup("unused", { id: "a", peers: missing, dataDir: "unused" })],
  ["addresses", () => recoverAddresses("unused", missing)],
  ["dataDir", () => recoverAddresses(missing, peers)],
  ["dataDir", () => recoverLostMajority("a\0")],
  ["confirm", () => recoverLostMajority("unused", { confirm: true as never })],
  ["options", () => openTestStores(missing)],
  ["options", () => openTestNodes(missing)],
])("a wrong %s is named in a ConfigError (%#)", async (option, call) => {
  const problems = expect.arrayContaining([expect.objectContaining({ option })]);
  await expect(Promise.resolve().then(call)).rejects.toMatchObject({ name: "ConfigError", problems });
});

describe("plain data, whatever its constructor is called", () => {
  it("includes the parameters and the empty query of a Fastify request", async () => {
    const bag = (fields: object): unknown => Object.assign(Object.create(Object.create(null) as object), fields);
    const request = { params: bag({ id: "7", constructor: "x" }), query: bag({}) };
    const expected = { params: { id: "7", constructor: "x" }, query: {} };
    await store.dispatch(request);
    expect(store.state.value).toEqual(expected);
    expect(msgpackCodec().decode(msgpackCodec().encode(request))).toEqual(expected);
  });

  it("includes a Buffer that a minifier has renamed", () => {
    const bytes = new (class e extends Uint8Array {})([1, 2]);
    expect(msgpackCodec().decode(msgpackCodec().encode(bytes))).toStrictEqual(Uint8Array.of(1, 2));
  });

  it("does not include an object that would lose what it inherits", () => {
    expect(() => msgpackCodec().encode(Object.create({ inherited: 1 }))).toThrow("can't be replicated unchanged");
  });
});

describe("a schedule", () => {
  async function reportsOf(expression: string, timeZone: string): Promise<string[]> {
    const reports: string[] = [];
    const onError = (error: unknown) => void reports.push(`${(error as JobError).reason}: ${(error as Error).message}`);
    const job = onSchedule(store, expression, () => undefined, { name: "x", timeZone, clock: cluster.clock, onError });
    await cluster.advance(10);
    await job.stop();
    return reports;
  }

  it("without a time in the future is reported as doubtful", async () => {
    expect(await reportsOf("0 0 3 * * * 2020", "UTC")).toEqual([
      expect.stringMatching(/^doubtful: the schedule "x" has no time in the future/),
    ]);
  });

  it.each([
    ["BST", /"Europe\/London".*ambiguous.*"Asia\/Dhaka"/],
    ["est", /"America\/New_York".*ambiguous/],
    ["IST", /"Asia\/Kolkata" or "Europe\/Dublin"/],
    ["PLT", /such as "Asia\/Karachi"/],
  ])("in %s is refused, and takes each name that the error suggests", async (timeZone, text) => {
    const error = (await reportsOf("0 9 * * *", timeZone).catch((thrown: unknown) => thrown)) as ConfigError;
    expect(error).toBeInstanceOf(ConfigError);
    expect(error.message).toMatch(text);
    for (const [name] of error.message.matchAll(/\w+\/[\w/]+/g)) expect(await reportsOf("0 9 * * *", name)).toEqual([]);
  });

  it.each(["UTC", "utc", "CET", "EAT", "GB", "EST5EDT", "+05:30", "Europe/London"])(
    "in %s is accepted",
    async (timeZone) => {
      expect(await reportsOf("0 0 3 * * * 2999", timeZone)).toEqual([]);
    },
  );
});
