// Starts PostgreSQL and Redis from the machine's own packages: a primary and two replicas, on loopback.
import { execFileSync, spawnSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { chmodSync, chownSync, existsSync, readdirSync, writeFileSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { poll } from "../../lib/cli/cluster.js";
import { START_TIMEOUT_MS } from "./cluster.js";
import type { Delays } from "./delays.js";
import type { Program, User } from "./orders.js";
import type { WorkloadClientTask } from "./programs/workload-client.js";
import { schemaOfOrders } from "./programs/workloads.js";
import type { Stage } from "./stage.js";

export interface Server {
  /** With its version. */
  readonly name: string;
  /** How a client reaches the primary. */
  readonly client: WorkloadClientTask;
}

const HOST = "127.0.0.1";
/** Debian and Ubuntu keep each version's programs in a folder below this one, outside `PATH`. */
const POSTGRES_VERSIONS = "/usr/lib/postgresql";

/** It has the tables of the orders. A commit waits until the primary and one of the standbys have synced it. */
export async function startPostgres(stage: Stage, delays?: Delays): Promise<Server> {
  const programs = ["postgres", "initdb", "pg_basebackup", "psql"];
  const bin = folderWith(programs, "PostgreSQL", "postgresql", postgresFolders());
  const directory = stage.emptyDirectory();
  const user = process.getuid?.() === 0 ? handToPostgres(directory) : undefined;
  const password = randomUUID();
  const options = { ...user, cwd: directory, env: { PGPASSWORD: password }, encoding: "utf8", stdio: "pipe" } as const;
  const run = (program: string, ...args: string[]): string => execFileSync(join(bin, program), args, options);
  const [port = 0, ...standbyPorts] = await stage.ports(3);
  const [replicationPort = port] = (await delays?.linksTo([port])) ?? [];
  const loginAt = (at: number): string[] => ["-h", HOST, "-p", String(at), "-U", "postgres"];
  const serve = (name: string, at: number): Program => {
    const args = ["-D", name, "-h", HOST, "-p", String(at), "-k", "", "-c", "synchronous_standby_names=ANY 1 (*)"];
    // After SIGKILL, the server's shared memory would stay.
    return stage.start(join(bin, "postgres"), args, delays?.diskEnv, { user, cwd: directory, killSignal: "SIGQUIT" });
  };
  const hasStandbys = (count: number): boolean => {
    const query = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming'";
    return spawnSync(join(bin, "psql"), [...loginAt(port), "-XAtc", query], options).stdout.trim() === String(count);
  };

  writeFileSync(join(directory, "password"), password);
  if (user !== undefined) chownSync(join(directory, "password"), user.uid, user.gid);
  run("initdb", "-D", "primary", "-U", "postgres", "-A", "scram-sha-256", "--pwfile=password", "--no-locale");
  const servers = [serve("primary", port)];
  await waitFor("PostgreSQL", servers, () => hasStandbys(0));
  for (const at of standbyPorts) {
    run(
      "pg_basebackup",
      "-D",
      `standby-${at}`,
      "--write-recovery-conf",
      "--checkpoint=fast",
      ...loginAt(replicationPort),
    );
    servers.push(serve(`standby-${at}`, at));
  }
  await waitFor("the standbys of PostgreSQL", servers, () => hasStandbys(standbyPorts.length));
  run("psql", ...loginAt(port), "-Xc", `${schemaOfOrders("BIGSERIAL")}; ANALYZE`);
  return { name: `PostgreSQL ${versionOf(join(bin, "postgres"))}`, client: { type: "postgres", port, password } };
}

/** Each server syncs each write, but the client waits only for the primary's sync. */
export async function startRedis(stage: Stage): Promise<Server> {
  const bin = folderWith(["redis-server", "redis-cli"], "Redis", "redis-server");
  const ports = await stage.ports(3);
  const [port = 0] = ports;
  const servers = ports.map((at) =>
    stage.start(join(bin, "redis-server"), [
      ...["--bind", HOST, "--port", String(at), "--dir", stage.emptyDirectory()],
      ...["--save", "", "--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"],
      ...(at === port ? [] : ["--replicaof", HOST, String(port)]),
    ]),
  );
  await waitFor("the replicas of Redis", servers, () => {
    const args = ["-h", HOST, "-p", String(port), "INFO", "replication"];
    return spawnSync(join(bin, "redis-cli"), args, { encoding: "utf8" }).stdout.match(/state=online/g)?.length === 2;
  });
  return { name: `Redis ${versionOf(join(bin, "redis-server"))}`, client: { type: "redis", port } };
}

/** @throws {Error} that says what to install. */
function folderWith(programs: readonly string[], name: string, debian: string, more: readonly string[] = []): string {
  const folders = [...(process.env["PATH"] ?? "").split(delimiter).filter((folder) => folder !== ""), ...more];
  const found = folders.find((folder) => programs.every((program) => existsSync(join(folder, program))));
  if (found !== undefined) return found;
  throw new Error(
    `${name} is missing: no folder in PATH has ${programs.join(", ")}; install it (apt install ${debian}), or pass --no-peers`,
  );
}

/** The newest version comes first. */
function postgresFolders(): string[] {
  const versions = existsSync(POSTGRES_VERSIONS) ? readdirSync(POSTGRES_VERSIONS) : [];
  return versions.sort((a, b) => Number(b) - Number(a)).map((version) => join(POSTGRES_VERSIONS, version, "bin"));
}

/** PostgreSQL refuses to run as root, so the user that its package has created gets the stage's `directory`. */
function handToPostgres(directory: string): User {
  const idOf = (flag: string): number => {
    const { status, stdout } = spawnSync("id", [flag, "postgres"], { encoding: "utf8" });
    if (status === 0) return Number(stdout);
    throw new Error("PostgreSQL can't run as root, and there is no user postgres; run the benchmark as another user");
  };
  const user = { uid: idOf("-u"), gid: idOf("-g") };
  chmodSync(dirname(directory), 0o711);
  chownSync(directory, user.uid, user.gid);
  if (spawnSync("test", ["-w", directory], user).status === 0) return user;
  throw new Error(
    `PostgreSQL can't run as root, and the user postgres can't reach ${directory}; run the benchmark as another user, or in a clone that postgres may enter`,
  );
}

async function waitFor(what: string, servers: readonly Program[], isReady: () => boolean): Promise<void> {
  const ask = (): Promise<true | null> => {
    for (const server of servers) server.requireRunning();
    return Promise.resolve(isReady() || null);
  };
  await poll(ask, AbortSignal.timeout(START_TIMEOUT_MS), what);
}

function versionOf(program: string): string {
  return /\d+\.[\d.]+/.exec(execFileSync(program, ["--version"], { encoding: "utf8" }))?.[0] ?? "";
}
