import { ProposalRejectedError } from "../../../lib/base/errors.js";
import { KvMachine } from "../../../lib/cli/kv-service/kv-machine.js";
import { defaultQuotaBytes, Quota } from "../../../lib/cli/kv-service/quota.js";
import { ClientFixture } from "../../support/client-fixture.js";
import { eventually } from "../../support/eventually.js";
import { HttpFixture, refusal } from "../../support/http-fixture.js";

/** Room for two keys of one character, each with a value of 487 bytes and 512 bytes of overhead. */
const QUOTA = 2000;
const MIB = 2 ** 20;

describe("the quota", () => {
  let http: HttpFixture;
  beforeEach(async () => (http = await HttpFixture.open({}, "a", QUOTA)));
  afterEach(() => http.close());

  const send = (key: string, bytes: number) => http.send("PUT", `/kv/${key}`, { body: "v".repeat(bytes) });
  const put = async (key: string, bytes = 487): Promise<number> => (await send(key, bytes)).status;
  /** Applies a put that has entered the cluster through another node. */
  const putElsewhere = (key: string) => http.node.propose({ type: "put", key, value: new Uint8Array(487) });

  it("lets the store fill up to the last byte, and then refuses growth before it is proposed", async () => {
    expect([await put("a"), await put("b"), await put("c", 0)]).toEqual([201, 201, 507]);
    expect(refusal(await send("a", 488))).toMatchObject({
      code: "quota_exceeded",
      message: expect.stringMatching(/uses 2000 bytes of its quota of 2000, .* 1 more.*--quota-mib/),
    });
    expect(http.node.proposals).toHaveLength(2);
    expect((await http.send("GET", "/metrics")).body.toString().match(/^rxraft_kv_.*/gm)).toEqual([
      'rxraft_kv_used_bytes{node_id="a"} 2000',
      'rxraft_kv_quota_bytes{node_id="a"} 2000',
      'rxraft_kv_quota_refusals_total{node_id="a"} 2',
    ]);
  });

  it("does not keep a node from applying others' puts; above it, all that needs no room works", async () => {
    for (const key of "abc") expect((await putElsewhere(key)).value.type).toBe("stored");
    expect([await put("d"), await put("a"), await put("b", 1)]).toEqual([507, 200, 200]);
    expect((await http.send("GET", "/kv/c")).body).toHaveLength(487);
    for (const key of "ab") expect((await http.send("DELETE", `/kv/${key}`)).status).toBe(204);
    expect(await put("d")).toBe(201);
  });

  it("counts a store that came from a snapshot, and restores it whole", async () => {
    const large = await HttpFixture.open({}, "b");
    for (const key of "abc") await large.send("PUT", `/kv/${key}`, { body: "v".repeat(487) });
    await http.node.machine.restore(large.node.machine.snapshot());
    await large.close();
    expect(await http.json("/state.json")).toMatchObject({ keys: 3 });
    expect(await put("d", 0)).toBe(507);
  });

  it("counts the puts in progress, and frees their room however they end", async () => {
    http.node.hangs = true;
    const hanging = http.raw(`PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n${"v".repeat(1000)}`);
    await eventually(() => http.node.pending === 1);
    http.node.hangs = false;
    expect(refusal(await send("b", 487))).toMatchObject({ status: 503, code: "overloaded" });
    hanging.socket.destroy();
    await eventually(() => http.service.load.bodyBytes === 0);
    http.node.failure = new ProposalRejectedError("transferring");
    expect(refusal(await send("b", 487)).code).toBe("rejected");
    http.node.failure = null;
    expect([await put("b"), await put("c")]).toEqual([201, 201]);
  });

  it("is not evaded by `rxraft put` through a node with a higher quota", async () => {
    const [large, command] = [await HttpFixture.open({}, "b"), new ClientFixture()];
    const result = await command.run("put", ["k", "v".repeat(QUOTA)], [http.url(""), large.url("")]);
    command.close();
    await large.close();
    expect(result).toMatchObject({ code: 1, error: expect.stringContaining("quota") });
    expect(large.node.proposals).toEqual([]);
  });
});

describe("the store that a node finds at its start", () => {
  /** Each key takes 1,000 bytes. */
  function storeOf(keys: string, machine = new KvMachine()): KvMachine {
    for (const key of keys)
      machine.apply([{ index: key.charCodeAt(0), term: 1, command: { type: "put", key, value: new Uint8Array(487) } }]);
    return machine;
  }

  it("gets room above the default, with a warning, also if it arrives after the start", () => {
    const machine = new KvMachine();
    const quota = new Quota(machine, undefined, 4_000);
    storeOf("abcde", machine);
    expect(quota.settle()).toMatch(/uses 5000 bytes, more than the default quota of 4000 .* its quota is 6000/);
    expect(quota.reserve("f", new Uint8Array(487))).toBe(1_000);
    storeOf("fg", machine);
    expect(quota.bytes).toBe(6_000);
  });

  it.each([
    ["a full store", "abcd", undefined, 4_000],
    ["a store that has filled its room", "abcdef", undefined, 6_000],
    ["a quota that the operator has set", "abcde", 2_000, 2_000],
  ])("%s gets a warning, and no more room by a restart", (_, keys, given, bytes) => {
    const quota = new Quota(storeOf(keys), given, given ?? 4_000);
    expect([quota.settle(), quota.bytes]).toEqual([expect.stringContaining("--quota-mib"), bytes]);
  });

  it("gets no warning while it has room", () => {
    expect(new Quota(storeOf("abc"), undefined, 4_000).settle()).toBeNull();
  });
});

it("the default quota fits both the heap and the memory", () => {
  const quotaMib = (heapMib: number, memoryMib: number): number =>
    defaultQuotaBytes(heapMib * MIB, memoryMib * MIB) / MIB;
  expect([quotaMib(4096, 65_536), quotaMib(4096, 1024), quotaMib(24, 1024)]).toEqual([1008, 128, 1]);
});

it("the default quota follows --max-old-space-size", () => {
  jest.replaceProperty(process, "execArgv", ["--max-old-space-size=256", "--max_old_space_size=88"]);
  expect(defaultQuotaBytes()).toBe(6 * MIB);
  jest.restoreAllMocks();
});
