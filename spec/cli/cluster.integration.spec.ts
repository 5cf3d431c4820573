import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findFree, tryListen } from "../../lib/cli/cluster.js";
import { type HttpCall, HttpClient, type HttpReply } from "../../lib/cli/http-client.js";
import { long } from "../support/long.js";
import { itOnPosix } from "../support/platform.js";
import { type RunningCommand, RxraftCommand } from "../support/rxraft-command.js";

describe("rxraft cluster", () => {
  const command = new RxraftCommand();
  const data = mkdtempSync(join(tmpdir(), "rxraft cluster-")); // the space must be quoted in a printed command
  const client = new HttpClient(4, 600_000);
  let ports: { raft: number; http: number };
  beforeAll(async () => {
    ports = await freeRows();
  });
  afterAll(() => {
    client.close();
    command.dispose();
    rmSync(data, { recursive: true, force: true });
  });

  const start = (): RunningCommand =>
    command.run("cluster", "--data", data, "--raft-port", String(ports.raft), "--http-port", String(ports.http));
  const send = (node: number, method: string, path: string, call?: HttpCall): Promise<HttpReply> =>
    client.send(method, `http://127.0.0.1:${ports.http + node}${path}`, call);

  long(it)("succeeds if the reader of its output closes the pipe", async () => {
    const help = command.run("--help");
    help.child.stdout?.destroy();
    expect(await help.ended).toBe(0);
    expect(help.output).toBe("");
  });

  long(itOnPosix)("shows events while a node is killed, stops all nodes on Ctrl-C, and keeps the data", async () => {
    const first = start();
    await first.printed(/curl -i -X PUT --data 'hello' http:\/\/127\.0\.0\.1:\d+\/kv\/greeting/);
    expect(first.output).toMatch(/^Dashboard: http:\/\/127\.0\.0\.1:\d+\/\n/);
    await first.printed(/\d\d:\d\d:\d\d\.\d{3} {2}([abc]) {2}LeadershipEstablished +term \d+ {2}the majority follows/);
    expect((await send(0, "PUT", "/kv/greeting", { body: "hello" })).status).toBe(201);
    expect((await send(1, "GET", "/kv/greeting")).body.toString()).toBe("hello");

    const [, leader = "", pid = ""] = await first.printed(/^ {2}([abc]) {2}http.* pid (\d+) +leader of term/m);
    process.kill(Number(pid), "SIGKILL");
    await first.printed(new RegExp(`  ${leader}  the process was ended by SIGKILL; its log is `));
    await first.printed(
      new RegExp(
        `  ${leader}  start it again from another terminal: node .* serve --id ${leader} .* --data '${join(data, leader)}'`,
      ),
    );
    await first.printed(new RegExp(`NewLeader +term \\d+  (?!${leader})[abc] leads`));

    first.child.kill("SIGINT");
    expect(await first.ended).toBe(0);
    expect(first.output).toMatch(/Stopping …\n(.*NodeStopped.*\n){2}Stopped\. The data is kept in /);

    const second = start();
    await second.printed(/Try, in another terminal/);
    expect((await send(2, "GET", "/kv/greeting")).body.toString()).toBe("hello");

    const ask = async (...args: string[]): Promise<[number | null, string]> => {
      const asked = command.run(...args, "--endpoint", `127.0.0.1:${ports.http}`);
      return [await asked.ended, asked.output];
    };
    const matching = (pattern: RegExp): string => expect.stringMatching(pattern) as string;
    expect(await ask("compare")).toEqual([0, matching(/^the states are equal at entry \d+\n$/)]);
    const status = /^id .*\na .* yes\nb .* yes\nc .* yes\nThe states are equal at entry \d+\. Checked .* ago\.\n$/;
    expect(await ask("status")).toEqual([0, matching(status)]);
    expect(await ask("put", "from", "the command line")).toEqual([0, matching(/^revision \d+\n$/)]);
    expect(await ask("get", "from")).toEqual([0, "the command line"]);
    expect(await ask("get", "nothing")).toEqual([1, 'rxraft: there is no key "nothing"\n']);
    expect(await ask("member", "remove", "x")).toEqual([1, "rxraft: membership change refused: x is not a member\n"]);
    expect(await ask("transfer")).toEqual([0, matching(/^leadership moved from [abc] to [abc] in \d+ ms\n$/)]);
    const [, to = ""] = await second.printed(/LeadershipTransferEnded +term \d+ {2}([abc]) has taken over/);
    expect(await ask("events", "--since", "start", "--count", "1", "--node", to, "--type", "ElectionWon")).toEqual([
      0,
      matching(new RegExp(`  ${to}  ElectionWon `)),
    ]);
    expect(await ask("snapshot", "--node", to)).toEqual([
      0,
      matching(new RegExp(`^${to}  through \\d+@\\d+, \\d+ bytes\n$`)),
    ]);
    second.child.kill("SIGTERM");
    expect(await second.ended).toBe(0);
  });

  it("names a port that is in use, and the option that chooses another port", async () => {
    const server = createServer().listen(ports.http + 1, "127.0.0.1");
    await once(server, "listening");
    const running = start();
    expect(await running.ended).toBe(2);
    expect(running.output).toContain(`can't use the HTTP port ${ports.http + 1} on 127.0.0.1`);
    expect(running.output).toContain("choose three other ports with --http-port");
    server.close();
  });

  long(itOnPosix)("shows the end of the log of a node that can't start", async () => {
    const [raft = 0, http = 0] = await findFree(2);
    const blocker = command.run(
      "serve",
      "--id",
      "a",
      "--peers",
      `a=127.0.0.1:${raft}`,
      "--http",
      `127.0.0.1:${http}`,
      "--data",
      join(data, "a"),
      "--cluster-id",
      "rxraft-local",
      "--trust-loopback",
    );
    await blocker.printed(/"message":"serving"|can't start/);
    const running = start();
    expect(await running.ended).toBe(1);
    expect(running.output).toMatch(
      /node a ended with code 1 before it was ready; the end of .*a\.log:\n[^]*in use by process/,
    );
    blocker.child.kill("SIGTERM");
    expect(await blocker.ended).toBe(0);
  });

  long(it)("serve refuses peers without the node itself, and the data of another cluster", async () => {
    const [raft = 0] = await findFree(1);
    const serve = (id: string, ...args: string[]): RunningCommand =>
      command.run(
        "serve",
        "--id",
        id,
        "--peers",
        `a=127.0.0.1:${raft}`,
        "--http",
        "127.0.0.1:0",
        "--data",
        join(data, "a"),
        "--trust-loopback",
        ...args,
      );
    const stranger = serve("z");
    expect([await stranger.ended, stranger.output]).toEqual([
      2,
      "rxraft: --peers does not name this node, z; add z=host:port\n",
    ]);
    const nowhere = command.run("serve", "--id", "z", "--join", "--data", join(data, "z"), "--http", "127.0.0.1:0");
    expect([await nowhere.ended, nowhere.output]).toEqual([
      2,
      "rxraft: give --peers to start a new cluster, or --join with --listen to join a cluster\n",
    ]);
    const other = serve("a", "--cluster-id", "another");
    expect(await other.ended).toBe(1);
    expect(other.output).toMatch(/rxraft: node a can't start: .*another/);
  });
});

/**
 * Finds six free ports in a row. Returns the first of three Raft ports and the first of three HTTP ports. They lie below
 * the range of `findFree`, so that no other test takes a port while the cluster is stopped.
 */
async function freeRows(): Promise<{ raft: number; http: number }> {
  for (;;) {
    const raft = randomInt(4000, 7000);
    const errors = await Promise.all([0, 1, 2, 3, 4, 5].map((i) => tryListen(raft + i)));
    if (errors.every((error) => error === null)) return { raft, http: raft + 3 };
  }
}
