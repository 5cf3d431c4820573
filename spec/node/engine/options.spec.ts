import { ConfigError } from "../../../lib/base/errors.js";
import { bytesCodec } from "../../../lib/base/ports.js";
import { type NodeOptions, resolveOptions } from "../../../lib/node/engine/options.js";
import { createRaftNode } from "../../../lib/open/open.js";
import { MemoryStorage } from "../../../lib/node/storage/memory.js";
import { MemoryNetwork } from "../../../lib/node/transport/memory.js";
import { ListMachine } from "../../support/list-machine.js";

type Options = NodeOptions<Uint8Array, number>;

const GOOD = {
  id: "a",
  storage: new MemoryStorage(),
  transport: new MemoryNetwork().transport(),
  stateMachine: {
    apply: () => [],
    snapshot: () => new ListMachine().snapshot(),
    restore: () => Promise.resolve(),
    reset: () => undefined,
  },
  commandCodec: bytesCodec,
} as unknown as Options; // the value codec has the wrong type, but no test uses it

const resolve = (overrides: Record<string, unknown>) => resolveOptions({ ...GOOD, ...overrides });

/** The problems that the ConfigError lists. */
function problems(
  overrides: Record<string, unknown>,
): readonly { readonly option: string; readonly value: unknown; readonly allowed: string }[] {
  try {
    resolve(overrides);
  } catch (error) {
    if (error instanceof ConfigError) return error.problems;
    throw error;
  }
  return [];
}

describe("resolveOptions", () => {
  test("fills in every default", () => {
    expect(resolve({})).toEqual({
      clusterId: "rxraft",
      compare: null,
      founding: "auto",
      runId: expect.stringMatching(/^[0-9a-f-]{36}$/),
      core: expect.objectContaining({
        id: "a",
        seed: expect.any(Number),
        electionTimeoutMinMs: 500,
        electionTimeoutMaxMs: 1000,
        heartbeatIntervalMs: 100,
      }),
      limits: expect.objectContaining({
        requestTimeoutMs: 10_000,
        maxPendingProposals: 100_000,
        drainTimeoutMs: 2_000,
        stallThresholdMs: 100,
      }),
      snapshotPolicy: {},
    });
  });

  test("stallThresholdMs equals heartbeatIntervalMs by default", () => {
    expect(resolve({ heartbeatIntervalMs: 40 }).limits.stallThresholdMs).toBe(40);
    expect(resolve({ heartbeatIntervalMs: 40, stallThresholdMs: 70 }).limits.stallThresholdMs).toBe(70);
  });

  test("commands and appends fit into one message of the transport", () => {
    const transport = { ...GOOD.transport, maxPayloadBytes: 1000 };
    expect(resolve({}).limits.maxCommandBytes).toBe(64 << 20);
    expect(resolve({ transport })).toMatchObject({ limits: { maxCommandBytes: 1000 }, core: { maxAppendBytes: 1000 } });
    expect(resolve({ transport, maxCommandBytes: 999 }).limits.maxCommandBytes).toBe(999);
    const allowed =
      "at most 1000, which fits into one message of the transport; raise the transport's maxFrameBytes on every node for more, or the maxPayloadBytes of your own transport";
    expect(problems({ transport, maxCommandBytes: 1001, maxAppendBytes: 2000 })).toEqual([
      { option: "maxCommandBytes", value: 1001, allowed },
      { option: "maxAppendBytes", value: 2000, allowed },
    ]);
  });

  test("a partial snapshot policy stays partial, because its defaults follow the state, and null switches it off", () => {
    expect(resolve({ snapshotPolicy: { entries: 5 } }).snapshotPolicy).toEqual({ entries: 5 });
    expect(resolve({ snapshotPolicy: null }).snapshotPolicy).toBeNull();
  });

  test("every node gets its own random seed and run id", () => {
    const [one, other] = [resolve({}), resolve({})];
    expect(one.core.seed).not.toBe(other.core.seed);
    expect(one.runId).not.toBe(other.runId);
  });

  test("one error lists every wrong option with its value and what is allowed", () => {
    const wrong = {
      id: "-nope",
      clusterId: "",
      heartbeatIntervalMs: 0,
      leaseDriftMargin: 1,
      maxInflightMessages: Infinity,
      requestTimeoutMs: "soon",
      storage: null,
      peers: { "b c": "b:1", d: 7 },
    };
    expect(problems(wrong)).toEqual([
      { option: "heartbeatIntervalMs", value: 0, allowed: "a number from 1 to 2147483647" },
      { option: "leaseDriftMargin", value: 1, allowed: "a number from 0 to 0.9" },
      { option: "maxInflightMessages", value: Infinity, allowed: "a number from 1 to 1048576" },
      { option: "requestTimeoutMs", value: "soon", allowed: "a number from 1 to 2147483647" },
      { option: "id", value: "-nope", allowed: expect.stringContaining("starting with a letter or a digit") },
      { option: "clusterId", value: "", allowed: expect.stringContaining("1–64") },
      { option: "storage", value: null, allowed: "an object that implements its interface" },
      { option: "peers", value: "b c", allowed: expect.stringContaining("keys that are node ids (1–64") },
      { option: "peers.d", value: 7, allowed: 'an address as text, such as "10.0.0.1:7101"' },
    ]);
    expect(() => resolve(wrong)).toThrow(
      /^invalid options:\n {2}heartbeatIntervalMs is 0; allowed: a number from 1 to 2147483647\n/,
    );
  });

  test.each([
    ["electionTimeoutMaxMs", { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 300 }],
    ["electionTimeoutMaxMs", { electionTimeoutMinMs: 2_000 }],
    ["heartbeatIntervalMs", { heartbeatIntervalMs: 251 }],
    ["heartbeatIntervalMs", { electionTimeoutMinMs: 150, electionTimeoutMaxMs: 300 }],
    ["drainTimeoutMs", { drainTimeoutMs: -1 }],
    ["maxQueuedMessages", { maxQueuedMessages: 15 }],
    ["requestTimeoutMs", { requestTimeoutMs: NaN }],
    ["storageStallMs", { storageStallMs: null }],
    ["maxApplyBytes", { maxApplyBytes: "1" }],
    ["snapshotPolicy.entries", { snapshotPolicy: { entries: 0 } }],
    ["snapshotPolicy.bytes", { snapshotPolicy: { bytes: NaN } }],
    ["snapshotPolicy.keepEntries", { snapshotPolicy: { keepEntries: -1 } }],
    ["snapshotPolicy.keepEntries", { snapshotPolicy: { keepEntries: 100.5 } }],
    ["seed", { seed: 0.5 }],
    ["seed", { seed: "x" }],
    ["runId", { runId: "" }],
    ["peers", { peers: null }],
    ["peers", { peers: "a:1" }],
    ["peers", { peers: {} }],
    ["commandCodec", { commandCodec: undefined }],
    ["stateMachine", { stateMachine: null }],
    ["transport", { transport: undefined }],
    ["id", { id: "x".repeat(65) }],
    ["id", { id: undefined }],
  ])("%s is reported as invalid in %j", (option, overrides) => {
    expect(problems(overrides).map((problem) => problem.option)).toEqual([option]);
  });

  test.each([
    { heartbeatIntervalMs: 250 },
    { drainTimeoutMs: 0, leaseDriftMargin: 0, logCacheBytes: 0 },
    { electionTimeoutMinMs: 200, electionTimeoutMaxMs: 300 },
    { peers: { a: "", b: "b:1" } },
    { id: "x".repeat(64), peers: undefined },
    { seed: 0 },
  ])("the bounds are included: %j is accepted", (overrides) => {
    expect(problems(overrides)).toEqual([]);
  });

  test("createRaftNode throws on wrong options", () => {
    expect(() => createRaftNode({ ...GOOD, heartbeatIntervalMs: -1 })).toThrow(ConfigError);
  });
});

test("a heartbeat that is too slow for the lease is lowered to two thirds of it", () => {
  const times = { electionTimeoutMinMs: 500, heartbeatIntervalMs: 250 };
  expect(resolve({ ...times, leaseDriftMargin: 0.3 }).core.heartbeatIntervalMs).toBe(233);
  expect(resolve({ ...times, leaseDriftMargin: 0.1 }).core.heartbeatIntervalMs).toBe(250);
  expect(() => resolve({ ...times, heartbeatIntervalMs: 251 })).toThrow(ConfigError);
});
