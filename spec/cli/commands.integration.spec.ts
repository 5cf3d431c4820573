import {
  MembershipChangeError,
  NotLeaderError,
  ProposalIndeterminateError,
  StorageFullError,
} from "../../lib/base/errors.js";
import { type Configuration, configurationOf } from "../../lib/core/configuration.js";
import { ClientFixture, type CommandResult } from "../support/client-fixture.js";
import { eventually } from "../support/eventually.js";
import { HttpFixture } from "../support/http-fixture.js";
import { MemoryCluster, outcomeOf } from "../support/memory-cluster.js";

/** Node `b` leads, and node `a` follows. The member `c` is down. The HTTP address of the member `d` is unknown. */
describe("the commands for a running cluster", () => {
  let command: ClientFixture;
  let a: HttpFixture;
  let b: HttpFixture;
  let endpoints: { a: string; b: string };
  const run = (name: string, args: string[] = [], flags = {}, at = [endpoints.a]): Promise<CommandResult> =>
    command.run(name, args, at, flags);

  beforeEach(async () => {
    command = new ClientFixture();
    [a, b] = await Promise.all([HttpFixture.open(), HttpFixture.open({}, "b")]);
    endpoints = { a: new URL(a.url("/")).host, b: new URL(b.url("/")).host };
    const configuration: Configuration = {
      ...configurationOf({ a: "h:1", b: "h:2", c: "h:3" }),
      learners: ["d"],
      nodes: {
        a: at("h:1", endpoints.a),
        b: at("h:2", endpoints.b),
        c: at("h:3", "127.0.0.1:1"),
        d: { address: "h:4", autoPromote: true },
      },
    };
    const membership = { effective: configuration, effectiveIndex: 3, committed: configuration, committedIndex: 3 };
    const progress = { state: "replicate", matched: 7, next: 8, inFlight: 0, lastContactAt: 1, rttMs: 1 } as const;
    a.node.set({
      nodeId: "a",
      role: "follower",
      leaderId: "b",
      membership,
      term: 2,
      committed: { index: 8, term: 2 },
      applied: { index: 6, term: 2 },
    });
    b.node.set({
      nodeId: "b",
      role: "leader",
      leaderId: "b",
      membership,
      term: 2,
      committed: { index: 9, term: 2 },
      applied: { index: 9, term: 2 },
      lastLog: { index: 9, term: 2 },
      replication: { a: progress },
      snapshot: { index: 5, term: 1 },
    });
  });
  afterEach(async () => {
    command.close();
    await Promise.all([a.close(), b.close()]);
  });

  it("list joins pages up to --limit, and begins after --after", async () => {
    const keys = Array.from({ length: 1200 }, (_, i) => `k${1000 + i}`);
    for (const key of keys) await a.node.propose({ type: "put", key, value: new Uint8Array(0) });
    const list = async (flags: object): Promise<unknown> => {
      const { out } = await run("list", [], { json: true, ...flags });
      const { entries, next } = JSON.parse(out) as { entries: { key: string }[]; next: string | null };
      return [entries.map(({ key }) => key), next];
    };
    expect(await list({})).toEqual([keys.slice(0, 100), "k1099"]);
    expect(await list({ limit: 1100, after: "k1049" })).toEqual([keys.slice(50, 1150), "k2149"]);
    expect(await list({ limit: 5000 })).toEqual([keys, null]);
  });

  it("status shows all nodes in a table, although only one endpoint is given", async () => {
    const { code, out } = await run("status");
    const pad = Math.max(endpoints.a.length, "http".length);
    expect([code, out]).toEqual([
      0,
      [
        `id  role      term  leader  commit  applied  lag  snapshot  address  ${"http".padEnd(pad)}  reachable`,
        `a   follower  2     b       8       6        3    0         h:1      ${endpoints.a.padEnd(pad)}  yes`,
        `b   leader    2     b       9       9        0    5         h:2      ${endpoints.b.padEnd(pad)}  yes`,
        `c   voter     -     -       -       -        -    -         h:3      ${"127.0.0.1:1".padEnd(pad)}  no: ECONNREFUSED`,
        `d   learner   -     -       -       -        -    -         h:4      ${"-".padEnd(pad)}  not asked: its HTTP address is unknown`,
        "",
      ].join("\n"),
    ]);
    expect(JSON.parse((await run("status", [], { json: true })).out)).toMatchObject([
      { id: "a", lag: 3, reachable: true },
      { id: "b", role: "leader" },
      { id: "c", reachable: false, error: "ECONNREFUSED" },
      { id: "d" },
    ]);
  });

  it("status says why a node is unfit", async () => {
    a.node.set({ unfitReason: "storageStalled" });
    expect((await run("status")).out).toMatch(/^a .* yes, but unfit, because its disk is stalled$/m);
    const rows: unknown = JSON.parse((await run("status", [], { json: true })).out);
    expect(rows).toMatchObject(["storageStalled", null, null, null].map((unfitReason) => ({ unfitReason })));
  });

  it("status warns of an open Raft port", async () => {
    expect((await run("status")).notes.join()).not.toContain("Raft port is open");
    a.node.set({ exposedAddress: "0.0.0.0:7101" });
    expect((await run("status")).notes.join()).toContain("Warning: The Raft port is open on a: anybody");
  });

  it("status names a running transfer, but none to a member that is down", async () => {
    const transfers = async () => (await run("status")).notes.filter((note) => note.startsWith("Transfer"));
    const peer = { state: "snapshot", matched: 0, next: 1, inFlight: 0, lastContactAt: null, rttMs: null } as const;
    expect(await transfers()).toEqual([]);
    a.node.set({ replication: { b: peer, c: peer }, unreachable: { c: "ECONNREFUSED" } });
    expect(await transfers()).toEqual(["Transfer: a is sending a snapshot to b."]);
  });

  it("status says what to do about unknown and wrong HTTP addresses", async () => {
    expect((await run("status")).notes.join()).toContain("rxraft member set-address d h:4 --http");
    expect((await run("status", [], {}, ["127.0.0.1:1"])).notes.join()).toContain("an HTTP port, not a Raft port");
  });

  it("status says that another node answers at the HTTP address of a member", async () => {
    const { membership } = b.node.metrics.value;
    const nodes = { ...membership.effective.nodes, c: at("h:3", endpoints.a) };
    for (const { node } of [a, b])
      node.set({ membership: { ...membership, effective: { ...membership.effective, nodes } } });
    expect((await run("status")).out).toMatch(/^c .* no: another node answers at its HTTP address$/m);
  });

  it("the exit code of status is 3 if there is no leader, or if no node answers", async () => {
    b.node.set({ role: "follower", leaderId: null });
    expect((await run("status")).code).toBe(3);
    const nobody = await run("status", [], {}, ["127.0.0.1:1"]);
    expect([nobody.code, nobody.out]).toEqual([3, expect.stringContaining("no: ECONNREFUSED")]);
  });

  it("status --watch refreshes until it is interrupted", async () => {
    command.onOutput = (out) => {
      if (out.match(/leader {4}2/g)?.length === 2) command.interrupt.abort();
    };
    const { code, out } = await run("status", [], { watch: true, interval: 250 });
    expect([code, out.match(/^id /gm)?.length, command.pauses]).toEqual([130, 2, [250, 250]]);
    expect(await run("status", [], { interval: 250 })).toMatchObject({
      code: 2,
      error: "--interval needs --watch",
    });
  });

  it("status --watch refreshes once a second by default, and ends at once when it is interrupted", async () => {
    let looks = 0;
    command.onOutput = () => {
      looks += 1;
      if (looks > 1) return;
      void eventually(() => command.pauses.length === 1).then(() => command.interrupt.abort("SIGINT"));
    };
    expect((await run("status", [], { watch: true })).code).toBe(130);
    expect(command.pauses[0]).toBe(1000);
    expect((await run("status", [], { watch: true }, ["127.0.0.1:1"])).out).toBe("");
  });

  it("status --watch continues with the other nodes when the given endpoint fails", async () => {
    command.onOutput = (out) => {
      const looks = out.match(/^id /gm)?.length ?? 0;
      if (looks === 1 && !isClosing) {
        isClosing = true;
        void a.close();
      }
      if (/^a +voter .* no: ECONNREFUSED$/m.test(out)) command.interrupt.abort("SIGINT");
    };
    let isClosing = false;
    expect((await run("status", [], { watch: true })).out).toMatch(
      /^a +follower .* yes$[^]*^a +voter .* no: ECONNREFUSED\nb +leader /m,
    );
  });

  it.each<[string, string[]]>([
    ["get", ["k"]],
    ["put", ["k", "v"]],
    ["del", ["k"]],
    ["list", []],
    ["transfer", []],
    ["member remove", ["c"]],
  ])("%s asks the other members when the given endpoint can't answer", async (name, args) => {
    await run("put", ["k", "v"], {}, [endpoints.b]);
    a.node.failure = new NotLeaderError(null, null);
    a.node.set({ leaderId: null });
    expect(await run(name, args)).toMatchObject({ code: 0, error: null });
  });

  it("put, get, list and del go through any node that answers", async () => {
    const at = ["127.0.0.1:1", endpoints.a];
    expect(await run("put", ["k/1", "v"], {}, at)).toMatchObject({ code: 0, out: "revision 1\n" });
    command.input = Buffer.from([0, 255]);
    expect(await run("put", ["k/2", "-"], { json: true }, at)).toMatchObject({
      out: '{"key":"k/2","revision":2,"created":true}\n',
    });
    expect(await run("get", ["k/1"], {}, at)).toMatchObject({ code: 0, out: "v" });
    a.node.stalenessMs = Infinity;
    expect(await run("get", ["k/2"], { json: true, consistency: "stale" }, at)).toMatchObject({
      out: '{"key":"k/2","revision":2,"value":"AP8=","stalenessMs":null}\n',
    });
    await run("get", ["k/2"], { consistency: "stale", maxStalenessMs: 70 }, at);
    expect(a.node.reads.at(-1)).toMatchObject({ consistency: "stale", maxStalenessMs: 70 });
    expect(await run("list", ["k/"], { limit: 1 }, at)).toMatchObject({
      out: "revision  bytes  key\n1         1      k/1\nmore keys follow; raise --limit, or go on with --after k/1\n",
    });
    expect(await run("del", ["k/1"], {}, at)).toMatchObject({ code: 0, out: "deleted\n" });
    expect(await run("del", ["k/1"], {}, at)).toMatchObject({ code: 1, error: 'there is no key "k/1"' });
    expect(await run("get", ["k/1"], {}, at)).toMatchObject({ code: 1, error: 'there is no key "k/1"' });
    expect(await run("put", ["k/2", "w"], { ifAbsent: true }, at)).toMatchObject({
      code: 1,
      error: "the key is at revision 2; nothing was changed",
    });
    expect(await run("put", ["k/2", "w"], { ifRevision: 2 }, at)).toMatchObject({ code: 0 });
    expect(await run("put", ["k/2", "w"], { ifRevision: 2, ifAbsent: true }, at)).toMatchObject({ code: 2 });
    for (const key of [".", ".."])
      expect(await run("get", [key])).toMatchObject({ code: 2, error: expect.stringContaining("use another key") });
    expect(await run("put", ["", "w"])).toMatchObject({
      code: 2,
      error: "the key is empty; give at least one character",
    });
  });

  it("member list shows the view of the leader, whichever node is asked", async () => {
    const { out } = await run("member list");
    expect(out.replace(/127\.0\.0\.1:\d+/g, "H").replace(/ +/g, " ")).toBe(
      [
        "id role address http priority replication behind",
        "a voter h:1 H 0 replicate 2",
        "b voter h:2 H 0 leads -",
        "c voter h:3 H 0 - -",
        "d learner h:4 - 0 - -",
        "configuration 3, committed",
        "",
      ].join("\n"),
    );
  });

  it.each<[string, string[], object, unknown, string]>([
    [
      "member add",
      ["e", "h:5"],
      { http: "h:85", priority: 2 },
      { add: { e: { address: "h:5", autoPromote: true, metadata: { http: "h:85" }, priority: 2 } } },
      "added e as a learner until it has caught up",
    ],
    [
      "member add",
      ["e", "h:5"],
      { learner: true },
      { add: { e: { address: "h:5", autoPromote: false } } },
      "added e as a learner\n",
    ],
    ["member remove", ["a", "c"], {}, { remove: ["a", "c"] }, "removed a, c; stop each removed node now"],
    ["member promote", ["d"], {}, { promote: ["d"] }, "promoted d\n"],
    ["member demote", ["c"], {}, { demote: ["c"] }, "demoted c\nvoters a b c, learners d (configuration 0)\n"],
    ["member set-address", ["c", "h:33"], {}, { setAddress: { c: "h:33" } }, "c is at h:33\n"],
  ])("%s %j %j sends the change to the leader", async (name, args, flags, change, text) => {
    const { code, out } = await run(name, args, flags);
    expect([code, out]).toEqual([0, expect.stringContaining(text)]);
    expect([a.node.changes, b.node.changes]).toEqual([[], [change]]);
  });

  it.each([
    ["84", "h:84"],
    ["84/raft", "http://h:84/raft"],
    ["web:84/raft", "http://web:84/raft"],
    ["https://web/raft/", "https://web/raft"],
  ])("--http takes %s, as `peers` does", async (given, http) => {
    await run("member add", ["e", "h:5"], { http: given });
    await run("member set-address", ["d", "h:44"], { http: given });
    expect(b.node.changes).toMatchObject([
      { add: { e: { metadata: { http } } } },
      { nodes: { d: { metadata: { http } } } },
    ]);
  });

  it.each(["member add", "member set-address"])("%s refuses a wrong --http, and changes nothing", async (name) => {
    const result = await run(name, ["d", "h:44"], { http: "web/raft" });
    expect(result).toMatchObject({ code: 2, error: expect.stringContaining('"web/raft" is not an address') });
    expect(b.node.changes).toEqual([]);
  });

  it("member set-address --http also changes the HTTP address, and nothing else", async () => {
    await run("member set-address", ["d", "h:44"], { http: "h:84" });
    expect(b.node.changes).toEqual([
      {
        voters: ["a", "b", "c"],
        learners: ["d"],
        nodes: { d: { address: "h:44", metadata: { http: "h:84" }, autoPromote: true, priority: 0 } },
      },
    ]);
    expect(await run("member set-address", ["x", "h:44"], { http: "h:84" })).toMatchObject({
      code: 1,
      error: "x is not a member; `rxraft member list` shows the members",
    });
  });

  it.each([
    ["succeeds if the address is committed", "h:3", 0],
    ["leaves the outcome open if it is not", "h:33", 4],
  ])("member set-address without an answer %s", async (_, address, code) => {
    b.node.failure = new ProposalIndeterminateError("timeout");
    command.now = () => command.pauses.reduce((sum, ms) => sum + ms, 0);
    expect(await run("member set-address", ["c", address])).toMatchObject({ code });
    expect(b.node.changes).toHaveLength(1);
  });

  it("a change that endangers the majority is refused with the reason, and --force makes the change", async () => {
    const cluster = await MemoryCluster.started();
    const leader = await cluster.leader();
    const [moved = "", down = ""] = cluster.others(leader).map(({ id }) => id);
    cluster.crash(down);
    // A real leader answers for `b`, in virtual time.
    b.node.changeMembership = async (change, options) => {
      const call = leader.node.changeMembership(change, options);
      const outcome = outcomeOf(call);
      await cluster.until(() => outcome.state !== "pending");
      return call;
    };
    const address = (): unknown => leader.node.metrics.value.membership.effective.nodes[moved]?.address;
    expect(await run("member set-address", [moved, "h:9"])).toMatchObject({
      code: 1,
      error:
        "membership change refused: with the voters a, b, c, the cluster might lose its majority: " +
        `${moved} gets an untested address, ${down} is down or lacks committed entries. ` +
        "Start or remove servers that are down first, and move less than half of the voters at a time; `force` skips this check",
    });
    expect(address()).toBe(`${moved}:1`);
    expect(await run("member set-address", [moved, "h:9"], { force: true })).toMatchObject({ code: 0, error: null });
    expect(address()).toBe("h:9");
    await cluster.stop();
  });

  it("a refused change prints the reason; a malformed argument gives exit code 2", async () => {
    b.node.failure = new MembershipChangeError("no voters would be left", configurationOf({}));
    expect(await run("member remove", ["a"])).toMatchObject({
      code: 1,
      error: "membership change refused: no voters would be left",
    });
    expect(await run("member add", ["-", "h:1"])).toMatchObject({
      code: 2,
      error: expect.stringContaining('"-" is not an id'),
    });
    expect(await run("member add", ["e", "h:"])).toMatchObject({
      code: 2,
      error: expect.stringContaining('"h:" is not an address'),
    });
  });

  it("a change that may still take effect has its own exit code", async () => {
    b.node.failure = new MembershipChangeError("it did not commit in time", configurationOf({}), "indeterminate");
    expect(await run("member remove", ["a"])).toMatchObject({
      code: 4,
      error: expect.stringMatching(
        /may or may not take effect: it did not commit in time; check before you repeat it$/,
      ),
    });
  });

  it("member add --wait ends at once when it is interrupted, and says that the node continues", async () => {
    command.onNote = () => command.interrupt.abort("SIGINT");
    expect(await run("member add", ["d", "h:4"], { wait: true })).toMatchObject({
      code: 130,
      error: "interrupted; d continues to catch up, see `rxraft member list`",
      notes: [expect.stringContaining("d  ["), ""],
    });
  });

  it("member add --wait shows the progress until the node votes", async () => {
    const { metrics } = b.node;
    const { membership, replication } = metrics.value;
    const e = {
      ...membership.effective,
      learners: ["d", "e"],
      nodes: { ...membership.effective.nodes, e: { address: "h:5" } },
    };
    b.node.set({
      membership: { ...membership, effective: e, committed: e },
      replication: {
        ...replication,
        e: { state: "snapshot", matched: 3, next: 4, inFlight: 0, lastContactAt: 1, rttMs: 1 },
      },
    });
    command.onNote = (text) => {
      if (text === "") return;
      const done = { ...e, voters: [...e.voters, "e"], learners: ["d"] };
      b.node.set({ membership: { ...membership, effective: done, committed: done } });
    };
    expect(await run("member add", ["e", "h:5"], { wait: true })).toMatchObject({
      code: 0,
      out: "e has caught up and is a voter\nvoters a b c e, learners d (configuration 3)\n",
      notes: [expect.stringMatching(/^e {2}\[█{8}·{16}\] {2}33 % {2}log, 3 of 9 entries$/), ""],
    });
  });

  it("transfer and step-down go to the leader", async () => {
    expect(await run("transfer", [], { to: "a" })).toMatchObject({
      code: 0,
      out: expect.stringMatching(/^leadership moved from b to a in \d+ ms\n$/),
    });
    expect(await run("step-down")).toMatchObject({ code: 0, out: "b, the leader of term 2, gives up leadership\n" });
    expect([a.node.transfers, b.node.transfers, a.node.orders, b.node.orders]).toEqual([[], ["a"], [], ["stepDown"]]);
  });

  it("pause, resume and campaign go to the named node", async () => {
    expect(await run("pause", ["b"])).toMatchObject({
      code: 0,
      out: "b leaves elections to the other voters until `rxraft resume`\n",
    });
    expect(await run("resume", ["b"], { json: true })).toMatchObject({ code: 0, out: '{"node":"b","paused":false}\n' });
    expect(await run("campaign", ["a"], {}, [endpoints.b])).toMatchObject({
      code: 0,
      out: "asked a to start an election\n",
    });
    expect(await run("campaign", ["b"])).toMatchObject({ code: 1, error: "node b is already the leader" });
    expect(await run("pause", ["d"])).toMatchObject({
      code: 1,
      error: expect.stringContaining("the HTTP address of node d is unknown; give it with --endpoint"),
    });
    expect([a.node.orders, b.node.orders]).toEqual([["campaign"], ["pauseElections", "resumeElections"]]);
  });

  it("snapshot works on every node that answers, or on the named nodes", async () => {
    expect(await run("snapshot")).toMatchObject({
      code: 0,
      out: "a  through 6@2, 100 bytes\nb  through 9@2, 100 bytes\n",
    });
    expect(await run("snapshot", [], { node: ["b"], compact: true, json: true })).toMatchObject({
      out: '[{"node":"b","last":{"index":9,"term":2},"bytes":100}]\n',
    });
    expect([a.node.orders, b.node.orders]).toEqual([[], ["compactLog 5", "compactLog 9"]]);
    expect((await run("snapshot", [], { node: ["d"] })).code).toBe(1);
  });

  it.each([
    ["goes on after a member without room", new StorageFullError("no room"), 1, "b  through 9@2"],
    ["stops after a member whose outcome is unknown", new Error("broken"), 0, "b  skipped, because a may still be"],
  ])("snapshot --shrink %s", async (_, error, calls, line) => {
    const shrink = jest.fn(() => Promise.resolve({ beforeBytes: 2, afterBytes: 1 }));
    Object.assign(a.node.internals, { shrink: () => Promise.reject(error) });
    Object.assign(b.node.internals, { shrink });
    const { code, out } = await run("snapshot", [], { node: ["a", "b"], shrink: true });
    expect([code, out, shrink.mock.calls.length]).toEqual([1, expect.stringContaining(line), calls]);
  });

  it("events follows all nodes and ends after --count events", async () => {
    a.node.emit("NewLeader", { leaderId: "b", previousLeaderId: null });
    b.node.emit("NewLeader", { leaderId: "b", previousLeaderId: null });
    b.node.emit("LeaseChanged", { valid: true });
    const { code, out } = await run("events", [], { since: "start", count: 2 });
    expect([code, out.match(/NewLeader +term 1 {2}b leads$/gm)?.length]).toEqual([0, 2]);
    const leases = await run("events", [], {
      since: "start",
      count: 1,
      type: ["LeaseChanged"],
      node: ["b"],
      json: true,
    });
    expect(JSON.parse(leases.out)).toMatchObject({ type: "LeaseChanged", valid: true });
    expect(await run("events", [], {}, ["127.0.0.1:1"])).toMatchObject({
      code: 3,
      error: expect.stringContaining("no node answers at 127.0.0.1:1; give "),
    });
    expect(await run("events", [], { node: ["d"] })).toMatchObject({ code: 1 });
  });

  it("a command waits for a leader", async () => {
    for (const { node } of [a, b]) node.set({ role: "follower", leaderId: null });
    let looks = 0;
    command.now = () => {
      looks += 1; // the command looks at the clock a few times in each round
      if (looks === 10) b.node.set({ role: "leader", leaderId: "b" });
      return 0;
    };
    expect((await run("transfer")).code).toBe(0);
    expect(looks).toBeGreaterThanOrEqual(10);
  });

  it("if there is no leader in time, the exit code is 3, and the message has the answer of every node", async () => {
    for (const { node } of [a, b]) node.set({ role: "follower", leaderId: null });
    const send = jest.spyOn(command.http, "send");
    command.now = () => 200 * send.mock.calls.length;
    expect(await run("transfer", [], { timeoutS: 1 }, ["127.0.0.1:1", endpoints.a])).toMatchObject({
      code: 3,
      error: expect.stringMatching(
        /^no node could answer within 1 s:\n {2}127\.0\.0\.1:1: .*ECONNREFUSED.*\n {2}127\.0\.0\.1:\d+: (no leader is known at the moment; retry later)\n {2}127\.0\.0\.1:\d+: \1$/,
      ),
    });
    expect(await run("transfer", [], { timeoutS: 1 }, ["127.0.0.1:1"])).toMatchObject({
      code: 3,
      error: expect.stringMatching(
        /\nCheck that a node is running, and give its HTTP address with --endpoint <host:port>\.$/,
      ),
    });
    b.node.failure = new NotLeaderError(null, null);
    expect((await run("transfer", [], { timeoutS: 1 }, [endpoints.b])).code).toBe(3);
  });
});

function at(address: string, http: string): { address: string; metadata: { http: string } } {
  return { address, metadata: { http } };
}
