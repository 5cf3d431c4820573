import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { bearerTokens } from "../../lib/ops/http/index.js";
import { Authority } from "../support/certificates.js";
import { ClientFixture } from "../support/client-fixture.js";
import { eventually } from "../support/eventually.js";
import { KvCluster } from "../support/kv-cluster.js";
import { type RunningCommand, RxraftCommand } from "../support/rxraft-command.js";

const rxraft = new RxraftCommand();
const directory = mkdtempSync(join(tmpdir(), "rxraft-lock-"));
let cluster: KvCluster;
afterEach(() => cluster.close());
afterAll(() => {
  rxraft.dispose();
  rmSync(directory, { recursive: true });
});

const lock = (...args: string[]): RunningCommand => rxraft.run("lock", "job", "--endpoint", cluster.url(), ...args);

/** A shell and its child that both ignore SIGTERM. The child holds the output open, so `ended` waits for it too. */
const STUBBORN = ["--", "sh", "-c", `trap '' TERM; sleep 600 & trap 'echo got TERM' TERM; echo running; wait; wait`];

(process.platform === "win32" ? describe.skip : describe)("rxraft lock", () => {
  it("passes the arguments, the name and the token to the command, and its exit code back", async () => {
    cluster = await KvCluster.open("a");
    const script = `printf '%s|' "$RXRAFT_LOCK_NAME" "$RXRAFT_FENCING_TOKEN" "$@"; exit 7`;
    const run = lock("--", "sh", "-c", script, "sh", "$HOME *", "", "--help", "--", "-V");
    expect(await run.ended).toBe(7);
    expect(run.output).toMatch(/^job\|\d+\|\$HOME \*\|\|--help\|--\|-V\|$/);
    expect(cluster.owners()).toEqual([]);
  });

  it("releases the lock if the command can't be started", async () => {
    cluster = await KvCluster.open("a");
    expect(await Promise.all([lock("--", "./absent").ended, lock("--", directory).ended])).toEqual([127, 126]);
    expect(cluster.owners()).toEqual([]);
  });

  it("gives up, leaves the queue at a signal, or waits for its turn", async () => {
    cluster = await KvCluster.open("a");
    const held = await (await cluster.connect({ name: "ann" })).lock("job");
    const impatient = [lock("--no-wait", "--", "echo", "ran"), lock("--wait-s", "1", "--", "echo", "ran")];
    expect(await Promise.all(impatient.map(({ ended }) => ended))).toEqual([75, 75]);
    expect(impatient.map(({ output }) => output)).toEqual([
      expect.stringMatching(/^rxraft: "job" is taken/),
      expect.stringMatching(/^rxraft: .*ann holds "job"/),
    ]);
    const [interrupted, patient] = [lock("--", "echo", "ran"), lock("--", "echo", "ran")];
    await eventually(() => cluster.owners().length === 3);
    interrupted.child.kill("SIGTERM");
    expect([await interrupted.ended, interrupted.output, cluster.owners().length]).toEqual([143, "", 2]);
    const client = new ClientFixture();
    const { out } = await client.run("locks", [], [cluster.url()]).finally(() => client.close());
    expect(out).toMatch(new RegExp(`job +ann +${held.fencingToken} +10 s +\\S+ ${patient.child.pid ?? ""}\n$`));
    await held.release();
    expect([await patient.ended, patient.output]).toEqual([0, "ran\n"]);
  });

  it("forwards signals, and keeps the lock until the command has ended", async () => {
    cluster = await KvCluster.open("a");
    const script = `for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, console.log);
      process.on("SIGUSR2", () => process.exit(5)); setInterval(() => {}, 1000); console.log("running")`;
    const run = lock("--", process.execPath, "-e", script);
    await run.printed(/running/);
    for (const signal of ["SIGINT", "SIGTERM"] as const) {
      run.child.kill(signal);
      await run.printed(new RegExp(signal));
    }
    expect(await (await cluster.connect()).tryLock("job")).toBeNull();
    run.child.kill("SIGUSR2");
    expect([await run.ended, cluster.owners()]).toEqual([5, []]);
  });

  it("ends the command and its children when the lock is lost", async () => {
    cluster = await KvCluster.open("a");
    const run = lock("--ttl", "3", ...STUBBORN);
    await run.printed(/running/);
    await cluster.server().stop();
    expect(await run.ended).toBe(76);
    expect(run.output).toMatch(/got TERM\n.*no renewal was confirmed.*the command was stopped\n$/s);
  });

  it("has the command and its children ended if it is killed itself", async () => {
    cluster = await KvCluster.open("a");
    const run = lock("--ttl", "3", ...STUBBORN);
    await run.printed(/running/);
    run.child.kill("SIGTSTP"); // the answer shows that rxraft has started the guard
    await run.printed(/can't pause/);
    run.child.kill("SIGKILL");
    await run.ended;
    expect(run.output).toContain("got TERM");
  });

  it("finds the other members, and goes on with them if its endpoint stops", async () => {
    cluster = await KvCluster.open("abc");
    const held = await (await cluster.connect({}, "b")).lock("job");
    const run = lock("--", "echo", "ran");
    await eventually(() => cluster.owners("b").length === 2);
    await cluster.server("a").stop();
    await held.release();
    expect([await run.ended, run.output]).toEqual([0, "ran\n"]);
  });

  it("uses --ca and --token-file, also at the URL of the store itself", async () => {
    const authority = new Authority("the company");
    const keyPair = authority.issue({ name: "a", hosts: ["localhost"] });
    const tokens = { read: "token-of-a-reader", write: "token-of-a-writer" };
    cluster = await KvCluster.open("a", { tls: () => keyPair, authorize: bearerTokens(tokens) });
    for (const [name, text] of Object.entries({ ...tokens, ca: authority.pem }))
      writeFileSync(join(directory, name), text);
    const withToken = (role: string, path = ""): RunningCommand =>
      lock(
        ...["--endpoint", cluster.url() + path, "--ca", join(directory, "ca"), "--token-file", join(directory, role)],
        ...["--", "echo", "ran"],
      );
    const runs = [withToken("write"), withToken("write", "/store"), withToken("read")];
    expect(await Promise.all(runs.map(({ ended }) => ended))).toEqual([0, 0, 1]);
    expect(runs.map(({ output }) => output)).toEqual(["ran\n", "ran\n", expect.stringContaining("the role write")]);
  });
});
