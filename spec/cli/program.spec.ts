import type { ClusterFlags } from "../../lib/cli/cluster-command.js";
import { snapshotCommand } from "../../lib/cli/snapshot-command.js";
import { putCommand } from "../../lib/cli/kv-commands.js";
import { CLIENT_COMMANDS, runClient, runProgram } from "../../lib/cli/program.js";
import { type ClientFlags, type ProcessContext } from "../../lib/cli/client-command.js";
import { type ServeFlags } from "../../lib/cli/serve.js";
import { createTerminal } from "../../lib/cli/terminal.js";
import { ProposalIndeterminateError } from "../../lib/index.js";
import { HttpFixture } from "../support/http-fixture.js";

const SERVE = ["serve", "--id", "a", "--peers", "a=h:1/81,b=:2/x:82,c=[::1]:3", "--data", "./d"];

describe("the command line", () => {
  it("serve needs only --id, --peers and --data", async () => {
    const { serve, code } = await run(SERVE);
    expect(serve).toMatchObject({
      id: "a",
      peers: {
        a: { address: "h:1", http: "h:81" },
        b: { address: "127.0.0.1:2", http: "x:82" },
        c: { address: "[::1]:3", http: null },
      },
      data: "./d",
      clusterId: "rxraft",
      http: { host: "127.0.0.1", port: 8101 },
      stopTimeoutMs: 5000,
    });
    expect(code).toBe(7);
  });

  it.each([
    "put k -Vq3x",
    "put k -V",
    "put k --version",
    "put k -h",
    "put k --help",
    "put -V v",
    "del -Vkey",
    "backup -Vfile",
  ])("`%s` does not pass for a success", async (line) => {
    expect(await run(line.split(" "))).toMatchObject({
      code: 2,
      client: null,
      err: expect.stringContaining("write --"),
    });
  });

  it("takes any key and value after --", async () => {
    expect((await run(["put", "--json", "--", "-h", "-V"])).client).toMatchObject({ args: ["-h", "-V"] });
  });

  it.each(["-V", "serve --version", "get --version", "list -V", "put --help", "help put"])(
    "`%s` informs, and succeeds",
    async (line) => {
      expect(await run(line.split(" "))).toMatchObject({ code: 0, out: expect.stringMatching(/^(1.2.3|Usage)/) });
    },
  );

  it("cluster needs no options", async () => {
    const { cluster } = await run(["cluster"]);
    expect(cluster).toMatchObject({ data: ".rxraft", raftPort: 7101, httpPort: 8101, all: false });
  });

  it("cluster reads its options", async () => {
    const { cluster } = await run(["cluster", "--data", "x", "--all", "--http-port", "9000"]);
    expect(cluster).toMatchObject({ data: "x", all: true, httpPort: 9000 });
  });

  it("serve --join joins an existing cluster", async () => {
    const { serve } = await run([
      "serve",
      "--id",
      "d",
      "--join",
      "--listen",
      "h:4",
      "--data",
      "./d",
      "--snapshot-entries",
      "1000",
      "--keep-entries",
      "0",
    ]);
    expect(serve).toMatchObject({ id: "d", join: true, listen: "h:4", snapshotEntries: 1000, keepEntries: 0 });
    expect(serve?.peers).toBeUndefined();
  });

  it("serve reads the minimum and the maximum of the election timeout", async () => {
    const { serve } = await run([...SERVE, "--election-timeout-ms", "200", "--election-timeout-max-ms", "300"]);
    expect(serve).toMatchObject({ electionTimeoutMs: 200, electionTimeoutMaxMs: 300 });
  });

  it.each<[string[], string, string[], ClientFlags]>([
    [["status", "--watch", "--endpoint", "h:1,http://h:2/"], "status", [], { watch: true, endpoint: ["h:1", "h:2"] }],
    [["put", "k", "v", "--if-revision", "3", "--json"], "put", ["k", "v"], { ifRevision: 3, json: true }],
    [["put", "k"], "put", ["k"], {}],
    [
      ["get", "k", "--consistency", "stale", "--max-staleness-ms", "5"],
      "get",
      ["k"],
      { consistency: "stale", maxStalenessMs: 5 },
    ],
    [
      ["events", "--type", "NewLeader,LeaderLost", "--node", "a,b", "--since", "start"],
      "events",
      [],
      { type: ["NewLeader", "LeaderLost"], node: ["a", "b"], since: "start" },
    ],
    [
      ["member", "add", "d", "h:4", "--http", "h:84", "--wait", "--timeout-s", "60"],
      "member add",
      ["d", "h:4"],
      { http: "h:84", wait: true, timeoutS: 60 },
    ],
    [["member", "remove", "a", "b", "--expected", "7"], "member remove", ["a", "b"], { expected: 7 }],
    [["member", "remove", "a", "--force"], "member remove", ["a"], { force: true }],
    [["member", "set-address", "a", "h:9", "--force"], "member set-address", ["a", "h:9"], { force: true }],
    [["lock", "l", "--no-wait", "--", "node", "--version"], "lock", ["l", "node", "--version"], { noWait: true }],
    [["lock", "--ttl", "5", "l", "make", "all"], "lock", ["l", "make", "all"], { ttl: 5 }],
    [["transfer", "--to", "b"], "transfer", [], { to: "b" }],
    [["status", "--watch", "--interval", "250"], "status", [], { watch: true, interval: 250 }],
  ])("%j is a command for a running cluster", async (args, name, operands, flags) => {
    const { client, code } = await run(args);
    expect([client, code]).toEqual([{ name, args: operands, flags }, 3]);
  });

  it.each(["--json", "--help", "-l", "-V", "--"])("lock runs nothing if %s may belong to the command", async (word) => {
    const { client, code, err } = await run(["lock", "l", "ls", word]);
    expect([client, code, err]).toEqual([null, 2, expect.stringContaining("write -- before the command")]);
  });

  it.each(CLIENT_COMMANDS.map(({ name }) => name))("%s --help has examples and the exit codes", async (name) => {
    const { code, out } = await run([...name.split(" "), "--help"]);
    expect(code).toBe(0);
    expect(out).toMatch(/Usage: rxraft [^]*--endpoint[^]*Exit codes: 0 done[^]*Examples:\n {2}rxraft /);
  });

  it("every example of the help is a valid command line", async () => {
    for (const { name, examples } of CLIENT_COMMANDS) {
      for (const [call] of examples) {
        const args = [...call.replace(/ <.*/, "").matchAll(/"(.*?)"|\S+/g)]
          .map(([word, quoted]) => quoted ?? word)
          .slice(1);
        const ran = await run(args);
        expect([call, ran.err]).toEqual([call, ""]);
        if (args[0] !== "serve") expect(ran.client?.name).toBe(name);
      }
    }
  });

  it.each([
    [["serve"], "required option '--id <id>' not specified"],
    [[...SERVE, "--http", "nowhere"], '"nowhere" is not an address; write host:port'],
    [[...SERVE, "--http", "127.0.0.1:70000"], "is not an address"],
    [[...SERVE, "--http", "127.0.0.010:8101"], "without leading zeros"],
    [["get", "a", "--endpoint", "127.0.0.1:8101,127.0.0.010:8101"], "without leading zeros"],
    [[...SERVE, "--peers", "a"], '"a" has no address; write a=host:port'],
    [[...SERVE, "--peers", "a=h:1,a=h:2"], "the node a is given twice"],
    [[...SERVE, "--peers", "a=h:0"], '"h:0" has port 0'],
    [[...SERVE, "--peers", "a=h:1/0"], "has port 0"],
    [[...SERVE, "--peers", "a=h:1/x/3"], "is not an address"],
    [[...SERVE, "--join"], "option '--join' cannot be used with option '--peers"],
    [[...SERVE, "--listen", "h:0"], "has port 0"],
    [[...SERVE, "--snapshot-entries", "0"], "is not an integer from 1"],
    [["put"], "missing required argument 'key'"],
    [["put", "a", "b", "c"], "too many arguments"],
    [["get", "a", "--consistency", "strong"], "Allowed choices are linearizable, lease, stale"],
    [["get", "a", "--endpoint", "x"], '"x" is not an address'],
    [["events", "--type", "NewLeader,Gossip"], '"Gossip" is not a kind of event'],
    [["transfer", "--to", "?"], "is not an id"],
    [["status", "--watch", "--interval", "49"], '"49" is not an integer from 50 to 3600000'],
    [["status", "--watch", "--interval", "1s"], '"1s" is not an integer'],
    [["member"], "Usage: rxraft member"],
    [["member", "remove"], "missing required argument 'id'"],
    [["member", "ad"], "Did you mean add?"],
    [[...SERVE, "--id", "-x"], '"-x" is not an id'],
    [[...SERVE, "--election-timeout-ms", "5"], '"5" is not an integer from 10 to 600000'],
    [[...SERVE, "--log-format", "xml"], "Allowed choices are json, text"],
    [["cluster", "--http-port", "1e4"], '"1e4" is not an integer'],
    [["cluster", "--raft-port", "65535"], "is not an integer from 1 to 65533"],
    [["cluster", "--dta", "x"], "Did you mean --data?"],
    [["clutser"], "Did you mean cluster?"],
  ])("%j is wrong usage, with exit code 2 and a message", async (args, message) => {
    const { code, err, serve, cluster, client } = await run(args);
    expect(code).toBe(2);
    expect(err.replace(/\s+/g, " ")).toContain(message);
    expect([serve, cluster, client]).toEqual([null, null, null]);
  });

  it.each([
    [["--help"], "serve"],
    [["serve", "--help"], "Example"],
    [["cluster", "--help"], "rxraft cluster --http-port 9000"],
    [["--version"], "1.2.3"],
    [["help", "member", "add"], "Usage: rxraft member add"],
    [["help", "events"], "Usage: rxraft events"],
  ])("%j prints to standard output and succeeds", async (args, text) => {
    const { code, out } = await run(args);
    expect([code, out.includes(text)]).toEqual([0, true]);
  });

  it("rejects with the error of an action", async () => {
    const action = (): Promise<never> => Promise.reject(new Error("no disk"));
    await expect(
      runProgram(
        ["cluster"],
        "1.2.3",
        {
          serve: action,
          cluster: action,
          recover: action,
          restore: action,
          import: action,
          export: action,
          client: action,
        },
        { out: () => undefined, err: () => undefined },
      ),
    ).rejects.toThrow("no disk");
  });
});

describe("runClient", () => {
  let http: HttpFixture;
  beforeEach(async () => {
    http = await HttpFixture.open();
    jest.useFakeTimers({ doNotFake: ["nextTick", "queueMicrotask", "setImmediate"] });
  });
  afterEach(async () => {
    jest.useRealTimers();
    await http.close();
  });

  it.each([
    ["lets a snapshot take as long as --timeout-s, because no other node can answer", 300, 299_000],
    ["waits for an answer that the node sends just as --timeout-s ends", 10, 10_100],
  ])("%s", async (_name, timeoutS, answerMs) => {
    http.node.onCall = () => jest.advanceTimersByTime(answerMs);
    let out = "";
    const terminal = createTerminal({ write: (text: string | Uint8Array) => (out += String(text)) !== "" }, {});
    const context = { terminal, now: () => 0 } as ProcessContext;
    const flags = { endpoint: [new URL(http.url("/")).host], timeoutS };
    const code = await runClient(snapshotCommand, [], flags, context);
    expect([code, out]).toEqual([0, "a  through 1@1, 100 bytes\n"]);
  });

  it("shows the error with which a node gives up on a write after 10 s", async () => {
    http.node.onCall = () => jest.advanceTimersByTime(10_100);
    http.node.failure = new ProposalIndeterminateError("timeout", { diagnosis: "the disk is slow" });
    const context = { terminal: createTerminal({ write: () => true }, {}), now: () => 0 } as ProcessContext;
    const flags = { endpoint: [new URL(http.url("/")).host] };
    await expect(runClient(putCommand, ["k", "v"], flags, context)).rejects.toThrow("the disk is slow");
  });
});

interface Ran {
  client: { name: string; args: readonly string[]; flags: ClientFlags } | null;
  serve: ServeFlags | null;
  cluster: ClusterFlags | null;
  out: string;
  err: string;
  code: number;
}

async function run(args: readonly string[]): Promise<Ran> {
  const ran: Ran = { client: null, serve: null, cluster: null, out: "", err: "", code: -1 };
  const actions = {
    serve: async (flags: ServeFlags) => {
      ran.serve = flags;
      return 7;
    },
    cluster: async (flags: ClusterFlags) => {
      ran.cluster = flags;
      return 0;
    },
    recover: async () => 0,
    restore: async () => 0,
    import: async () => 0,
    export: async () => 0,
    client: async ({ name }: { readonly name: string }, args: readonly string[], flags: ClientFlags) => {
      ran.client = { name, args, flags };
      return 3;
    },
  };
  ran.code = await runProgram(args, "1.2.3", actions, {
    out: (text) => (ran.out += text),
    err: (text) => (ran.err += text),
  });
  return ran;
}
