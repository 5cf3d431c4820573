import { spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { poll } from "../../../lib/cli/cluster.js";
import { HttpClient, type HttpReply } from "../../../lib/cli/http-client.js";
import type { MembersReport } from "../../../lib/ops/http/member-report.js";
import { defined } from "../../support/defined.js";
import { RunningCommand, RxraftCommand } from "../../support/rxraft-command.js";
import { composePlans, type ContainerPlan, kubernetesPlans } from "./manifests.js";

// Processes stand in for containers. Each start gets a new IP address in 127.0.0.0/8, which only Linux offers.

const TOKEN = randomUUID();
/**
 * Every process loads this script first. A host name resolves once a file of this name holds an IP address. `SEARCH`
 * has the suffixes to try, as in resolv.conf. Without it, as on the Compose host, no name resolves.
 */
const NAME_SERVER = `
  const dns = require("node:dns"), fs = require("node:fs"), { lookup } = dns;
  dns.lookup = (host, ...rest) => {
    const file = process.env.SEARCH?.split(",").map((end) => __dirname + "/" + host + end + ".ip").find(fs.existsSync);
    const ip = require("node:net").isIP(host) ? host : file && fs.readFileSync(file, "utf8");
    if (ip) lookup(ip, ...rest);
    else setImmediate(rest.at(-1), Object.assign(new Error("ENOTFOUND " + host), { code: "ENOTFOUND" }));
  };`;

(process.platform === "linux" ? describe : describe.skip).each([
  ["kubernetes.yml", kubernetesPlans()],
  ["docker-compose.yml", composePlans()],
])("the containers of %s", (_, plans) => {
  const http = new HttpClient(4, 600_000);
  const ended = new AbortController();
  const subnet = `127.${randomInt(1, 255)}.${randomInt(255)}`;
  const containers = new Map<ContainerPlan, { readonly ip: string; readonly command: RunningCommand }>();
  const commands: RunningCommand[] = [];
  const acknowledged: string[] = [];
  const first = defined(plans[0]);
  const isCompose = first.publishedPort !== undefined;
  const proxies: Server[] = [];
  /** The free port that stands in for each port that Compose publishes. */
  const published = new Map<string, number>();
  let directory: string;
  let script: string;

  beforeAll(async () => {
    ({ script } = new RxraftCommand());
    directory = mkdtempSync(join(tmpdir(), "rxraft-containers-"));
    writeFileSync(join(directory, "names.cjs"), NAME_SERVER);
    writeFileSync(join(directory, "tokens"), `admin ${TOKEN}\n`);
    writeFileSync(join(directory, "secret"), `${randomUUID()}\n`);
    if (isCompose) {
      for (const plan of plans) published.set(defined(plan.publishedPort), await forward("127.0.0.1", 0, () => plan));
      return;
    }
    let turn = 0;
    await forward(`${subnet}.254`, 8101, () => defined(plans[turn++ % plans.length]));
    writeFileSync(join(directory, "rxraft.default.svc.ip"), `${subnet}.254`);
  });

  afterAll(async () => {
    ended.abort();
    http.close();
    for (const proxy of proxies) proxy.close();
    for (const { child } of commands) child.kill("SIGKILL");
    await Promise.all(commands.map((command) => command.ended));
    rmSync(directory, { recursive: true });
  });

  it("are alive but not ready until their names resolve, and then found a cluster", async () => {
    await Promise.all(plans.map(start));
    for (const plan of plans) {
      await defined(containers.get(plan)).command.printed(/FoundingDelayed/);
      for (const target of plan.liveness) expect(await probe(plan, target)).toBe(200);
      expect(await probe(plan, plan.readiness)).toBe(503);
    }
    const ready = Promise.all(plans.map(publishAndAwaitReady));
    expect(await run(first, ["init", ...(isCompose ? ["--endpoint", "raft_a:8101"] : [])]).ended).toBe(0);
    await ready;
  });

  it("answer the command under their host names", async () => {
    const status = run(first, ["status", "--json"]);
    await status.ended;
    expect(JSON.parse(status.output)).toMatchObject(plans.map(() => ({ reachable: true })));
  });

  it("answer the command on the Compose host, or in another namespace", async () => {
    const status = runOutside(["status", "--json"]);
    expect(await status.ended).toBe(0);
    const rows = JSON.parse(status.output) as { id: string; role: string }[];
    expect(rows).toMatchObject(plans.map((plan) => ({ reachable: true, http: addressOf(plan), exposedAddress: null })));
    const follower = defined(rows.findLast(({ role }) => role === "follower"));
    expect(await runOutside(["put", "greeting", "hello"]).ended).toBe(0);
    expect(await runOutside(["transfer", "--to", follower.id]).ended).toBe(0);
  });

  it("lose no write in a rolling restart that waits for readiness", async () => {
    const restarted = new AbortController();
    const writers = plans.map((plan) => writeUntil(plan, AbortSignal.any([restarted.signal, ended.signal])));
    for (const plan of plans.toReversed()) {
      await stop(plan);
      const goal = acknowledged.length + 30;
      await until("writes without the stopped node", () => acknowledged.length >= goal);
      await restartAndCheckKeys(plan);
    }
    restarted.abort();
    await Promise.all(writers);
    for (const plan of plans) expect(await missingAt(plan, acknowledged, "linearizable")).toEqual([]);
  });

  it("give a node that has lost its volume the data and its vote again", async () => {
    await stop(first);
    rmSync(join(directory, first.host), { recursive: true });
    await restartAndCheckKeys(first);
    await until("three voters", async () => {
      const { committed } = JSON.parse(String((await send(first, "GET", "/members")).body)) as MembersReport;
      return (
        committed.index > 1 &&
        !committed.isJoint &&
        committed.members.filter(({ role }) => role === "voter").length === 3
      );
    });
    await stop(defined(plans[1]));
    await until("a write that needs the new vote", async () => (await send(first, "PUT", "/kv/last")).status < 300);
  });

  it("serve the dashboard of the whole cluster without a majority", async () => {
    const last = defined(plans[2]);
    await stop(last);
    await until("the loss of the leader", async () => (await probe(first, first.readiness)) === 503);
    const visit = (plan: ContainerPlan, path: string, headers = {}): Promise<HttpReply> => {
      const target = isCompose ? addressOf(plan) : `${defined(containers.get(plan)).ip}:8101`;
      const all = { Host: addressOf(plan), Authorization: `Bearer ${TOKEN}`, ...headers };
      return http.send("GET", `http://${target}${path}`, { headers: all });
    };
    const page = await visit(first, "/", { Accept: "text/html" });
    expect(page.status).toBe(200);
    for (const plan of plans) expect(page.headers["content-security-policy"]).toContain(`http://${addressOf(plan)}`);
    const shortNames = isCompose ? ["localhost"] : ["rxraft", "rxraft.default", "rxraft-0.rxraft-peers", "127.0.0.1"];
    for (const name of [...shortNames, first.host])
      expect((await visit(first, "/discovery.json", { Host: `${name}:8101` })).status).toBe(200);

    await start(last); // its name still has the old IP address
    const Origin = `http://${addressOf(first)}`;
    expect(await visit(last, "/discovery.json", { Origin })).toMatchObject({
      status: 200,
      headers: { "access-control-allow-origin": Origin },
    });
  });

  /** The HTTP address of a node for the Compose host, or for another namespace. */
  function addressOf({ host, publishedPort }: ContainerPlan): string {
    return publishedPort === undefined ? `${host}:8101` : `127.0.0.1:${defined(published.get(publishedPort))}`;
  }

  /** Stands in for a published port or a Service. Resolves with its port. */
  async function forward(ip: string, port: number, choose: () => ContainerPlan): Promise<number> {
    const proxy = createServer((client) => {
      const server = connect(8101, defined(containers.get(choose())).ip);
      client.on("error", () => server.destroy()).pipe(server);
      server.on("error", () => client.destroy()).pipe(client);
    });
    proxies.push(proxy);
    await once(proxy.listen(port, ip), "listening");
    return (proxy.address() as AddressInfo).port;
  }

  /** Runs the command in a container. */
  function run({ endpoint }: ContainerPlan, args: readonly string[]): RunningCommand {
    return spawnCommand(args, { RXRAFT_ENDPOINT: endpoint, SEARCH: ",.default.svc,.svc" });
  }

  /** Runs the command on the Compose host, or in another namespace. */
  function runOutside(args: readonly string[]): RunningCommand {
    const otherNamespace = { RXRAFT_ENDPOINT: "http://rxraft.default:8101", SEARCH: ",.shop.svc,.svc" };
    return spawnCommand(args, isCompose ? { RXRAFT_ENDPOINT: plans.map(addressOf).join(",") } : otherNamespace);
  }

  function spawnCommand(args: readonly string[], place: NodeJS.ProcessEnv): RunningCommand {
    const env = {
      ...place,
      NODE_OPTIONS: `--require ${JSON.stringify(join(directory, "names.cjs"))}`,
      RXRAFT_TOKEN: TOKEN,
      TMPDIR: "/proc", // not writable, like the root of the container
    };
    const command = new RunningCommand(spawn(process.execPath, [script, ...args], { env, cwd: "/proc" }));
    commands.push(command);
    return command;
  }

  async function start(plan: ContainerPlan): Promise<void> {
    const ip = `${subnet}.${commands.length + 1}`;
    const volume = join(directory, plan.host);
    mkdirSync(volume, { recursive: true });
    const args = plan.args.map((arg) =>
      arg
        .replaceAll(/(?<=127\.0\.0\.1:)\d+/g, (port) => String(published.get(port)))
        .replace("0.0.0.0", ip)
        .replace(`=${plan.volume}`, `=${volume}`)
        .replace(`=${plan.secrets}`, `=${directory}`),
    );
    const command = run(plan, args);
    containers.set(plan, { ip, command });
    await command.printed(/"serving"/);
  }

  async function stop(plan: ContainerPlan): Promise<void> {
    const { command } = defined(containers.get(plan));
    command.child.kill("SIGTERM");
    const timer = setTimeout(() => command.child.kill("SIGKILL"), plan.graceMs);
    expect(await command.ended.finally(() => clearTimeout(timer))).toBe(0);
  }

  async function publishAndAwaitReady(plan: ContainerPlan): Promise<void> {
    writeFileSync(join(directory, `${plan.host}.ip`), defined(containers.get(plan)).ip);
    await until(`${plan.host} to be ready`, async () => (await probe(plan, plan.readiness)) === 200);
  }

  /** A node that is ready must have every write that was acknowledged before its start. */
  async function restartAndCheckKeys(plan: ContainerPlan): Promise<void> {
    const keys = [...acknowledged];
    await start(plan);
    await publishAndAwaitReady(plan);
    expect(await missingAt(plan, keys, "stale")).toEqual([]);
  }

  async function writeUntil(plan: ContainerPlan, signal: AbortSignal): Promise<void> {
    await until("the end of the restart", async () => {
      const key = randomUUID();
      const reply = await send(plan, "PUT", `/kv/${key}`).catch(() => null); // the node may be down
      if (reply?.status === 201) acknowledged.push(key);
      return signal.aborted;
    });
  }

  async function missingAt(plan: ContainerPlan, keys: readonly string[], consistency: string): Promise<string[]> {
    const missing: string[] = [];
    for (const key of keys.toReversed()) {
      await until(`an answer for ${key}`, async () => {
        const { status } = await send(plan, "GET", `/kv/${key}?consistency=${consistency}`);
        if (status !== 200 && status < 500) missing.push(key);
        return status < 500;
      });
    }
    return missing;
  }

  /** Asks as the kubelet does: by IP address, and without a token. */
  async function probe(plan: ContainerPlan, target: string): Promise<number> {
    return (await http.send("GET", `http://${defined(containers.get(plan)).ip}:${target}`)).status;
  }

  function send(plan: ContainerPlan, method: string, path: string): Promise<HttpReply> {
    const url = `http://${defined(containers.get(plan)).ip}:${Number.parseInt(plan.readiness, 10)}${path}`;
    return http.send(method, url, { headers: { Host: plan.host, Authorization: `Bearer ${TOKEN}` } });
  }

  async function until(goal: string, isReached: () => boolean | Promise<boolean>): Promise<void> {
    await poll(async () => (await isReached()) || null, ended.signal, goal);
  }
});
