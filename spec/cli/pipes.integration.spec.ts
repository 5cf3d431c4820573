import type { ClientFlags } from "../../lib/cli/client-command.js";
import { pipeNote } from "../../lib/cli/pipe-note.js";
import { plainStyle } from "../../lib/cli/terminal.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { NOTES, ServedCluster } from "../ops/http/served-cluster.js";
import { type Member, numbers, Receiver } from "../store/pipes/support.js";
import { ClientFixture } from "../support/client-fixture.js";
import { waitingPipe } from "../support/pipe-status.js";
import type { RolloutCluster } from "../support/rollout-cluster.js";

let fixture: ClientFixture;
let served: ServedCluster;
let stores: RolloutCluster;
let receiver: Receiver;
beforeEach(async () => {
  [fixture, served, receiver] = [new ClientFixture(), await ServedCluster.open(NOTES), new Receiver()];
  ({ stores } = served);
});
afterEach(() => {
  fixture.close();
  served.close();
});

/** Starts the pipe "hook" on b, with a receiver that is down. */
async function startPipe() {
  receiver.isDown = () => true;
  const pipe = receiver.pipe(stores.store("b") as Member, { maxBacklogBytes: 4096, onOverflow: "dropOldest" });
  await stores.run(pipe.started);
  return pipe;
}

/** Each action takes a little over a tenth of the bound. */
async function write(count: number): Promise<void> {
  await stores.dispatch(...numbers(count, 380).map((text) => ["add", text]));
  await stores.settle(1_100);
}

const status = (flags?: ClientFlags) =>
  fixture.run(
    "status",
    [],
    stores.ids.map((id) => served.url(id)),
    flags,
  );
const pipeLines = async () => (await status()).notes.filter((line) => /^\S.*pipe|^pipe/i.test(line));

describe("rxraft status", () => {
  it("says nothing of pipes if there is none", async () => {
    await write(1);
    expect(await pipeLines()).toEqual([]);
    expect((await status({ json: true })).out).not.toContain("pipes");
  });

  it("has one line for a pipe, with its consumer's error, and a problem from half of the bound", async () => {
    await startPipe();
    await write(0);
    expect(await pipeLines()).toEqual(['Pipe "hook": up to date. Its consumer has failed: the receiver is down']);
    await write(4);
    expect(await pipeLines()).toEqual([
      expect.stringMatching(
        /^Pipe "hook": 4 transitions behind \(42 % of 4.0 KiB\); the oldest has waited [\d.]+ s\. The next is \d+:1\. Its consumer has failed: the receiver is down$/,
      ),
    ]);
    await write(1);
    expect(await pipeLines()).toEqual([
      expect.stringContaining("5 transitions behind"),
      expect.stringMatching(/^Warning: .*pipeBehind/),
    ]);
    await write(7);
    expect(await pipeLines()).toEqual([
      expect.stringMatching(/It has lost 3 transitions/),
      expect.stringMatching(/^Critical: .*pipeOverflow/),
      expect.stringMatching(/^Warning: .*pipeBehind/),
    ]);
    const { out, notes, code } = await status({ json: true });
    expect([code, notes]).toEqual([0, []]);
    expect(JSON.parse(out)).toMatchObject(
      stores.ids.map((id) => ({ id, pipes: [{ name: "hook", backlog: 9, missed: 3 }] })),
    );
  });

  it("says what a pipe waits for, and keeps that and its name text", () => {
    expect(pipeNote(waitingPipe("x\n\u202e", "\u001b[31m"), plainStyle)).toBe(
      'Pipe "x\\n\\u202e" has not started: \\u001b[31m.',
    );
  });
});

describe("rxraft reset-pipe", () => {
  const reset = (name: string, at = "a") => served.during(fixture.run("reset-pipe", [name], [served.url(at)]));

  /** Lets c, which is cut off, catch up only once it handles the request. The command would retry, so this posts. */
  async function resetAtLaggingMember(): Promise<unknown> {
    served.servers.get("c")?.on("request", (request) => {
      request.on("end", () => stores.clock.schedule(100, () => stores.network.heal()));
    });
    const reply = fixture.http.send("POST", `${served.url("c")}/reset-pipe`, { body: '{"name":"hook"}' });
    return JSON.parse((await served.during(reply)).body.toString());
  }

  it("retires a pipe, counts what it drops, and ends the pipe's line and series", async () => {
    const metrics = async () => (await fixture.http.send("GET", `${served.url("c")}/metrics`, {})).body.toString();
    await stores.run((await startPipe()).stop());
    await write(3);
    expect(await metrics()).toContain('rxraft_pipe_backlog_transitions{node_id="c",pipe="hook"} 3');
    expect((await reset("hook")).out).toContain('Retired the pipe "hook", and dropped 3 undelivered transitions.');
    await write(1);
    expect(await metrics()).not.toContain("hook");
    expect(await pipeLines()).toEqual([]);
  });

  it.each(["a", "b"])("says at %s that a pipe which b still runs starts anew", async (at) => {
    await startPipe();
    receiver.isDown = () => false;
    await stores.until(() => receiver.all.length > 0);
    receiver.isDown = () => true;
    await stores.dispatch(["add", "dropped"]);
    expect((await reset("hook", at)).out).toMatch(
      /dropped 1 undelivered transition\.\nIt still runs on b, so it starts anew/,
    );
    receiver.isDown = () => false;
    await stores.until(() => receiver.all.length > 1);
    await stores.dispatch(["add", "kept"]);
    await stores.until(() => receiver.all.includes("kept"));
    expect(receiver.distinct).toEqual(["(start)", "(start)", "kept"]);
  });

  it("finds a pipe that a lagging member has not heard of", async () => {
    stores.network.isolate("c");
    await stores.run((await startPipe()).stop());
    await stores.dispatch(["add", "x"]);
    expect(await resetAtLaggingMember()).toEqual({ name: "hook", dropped: 1, runningOn: [] });
  });

  it("refuses a retired pipe that a lagging member still has", async () => {
    await stores.run((await startPipe()).stop());
    await write(1);
    stores.network.isolate("c");
    await reset("hook");
    expect(await resetAtLaggingMember()).toMatchObject({ error: { code: "no_pipe" } });
  });

  it("answers an unknown name with 404, and logs no entry", async () => {
    await write(1);
    const { metrics } = stores.store("b");
    const { lastLog } = metrics.value;
    const reply = await served.during(
      fixture.http.send("POST", `${served.url("b")}/reset-pipe`, { body: '{"name":"x"}' }),
    );
    expect([reply.status, JSON.parse(reply.body.toString())]).toMatchObject([404, { error: { code: "no_pipe" } }]);
    expect(metrics.value.lastLog).toEqual(lastLog);
  });

  it("answers 503, not 404, at a member that reaches no leader", async () => {
    await served.serve(
      "cut off",
      opsHandler(stores.store("c"), { authorize: () => "admin", limits: { callTimeoutMs: 100 } }),
    );
    stores.network.isolate("c");
    const reply = fixture.http.send("POST", `${served.url("cut off")}/reset-pipe`, { body: '{"name":"hook"}' });
    expect((await served.during(reply)).status).toBe(503);
  });

  it("needs a valid name and the role admin", async () => {
    expect(await reset("x".repeat(201))).toMatchObject({ code: 2, error: expect.stringContaining("1 to 200") });
    await served.serve("writer", opsHandler(stores.store("a"), { authorize: () => "write" }));
    expect((await reset("hook", "writer")).error).toContain("access denied (403)");
    expect((await fixture.run("skip-transition", ["hook", "1:1"], [served.url("writer")])).error).toContain("(403)");
  });
});
