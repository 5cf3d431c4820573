import { execFileSync } from "node:child_process";
import { poll } from "../../lib/cli/cluster.js";
import { addressOf, IDS, START_TIMEOUT_MS } from "./cluster.js";
import type { Program } from "./orders.js";
import type { Stage } from "./stage.js";

/** Three servers, as their clients see them. */
export interface Servers {
  readonly programs: readonly Pick<Program, "pid">[];
  readonly addresses: readonly string[];
  /** Waits for a leader. `index` is its commit index. */
  leader(): Promise<{ readonly address: string; readonly index: number }>;
}

interface Status {
  readonly leader?: string;
  readonly raftIndex: string;
  readonly header: { readonly member_id: string };
}

export async function startEtcd(stage: Stage): Promise<Servers & { readonly version: string }> {
  const etcd = stage.tool("etcd");
  const version = /\d[\d.]+/.exec(execFileSync(etcd, ["--version"], { encoding: "utf8" }))?.[0] ?? "";
  const [clientPorts, peerPorts] = [await stage.ports(3), await stage.ports(3)];
  const url = (port?: number): string => `http://${addressOf(port)}`;
  const programs = IDS.map((name, at) => {
    const flags = {
      name,
      "data-dir": stage.emptyDirectory(),
      "listen-client-urls": url(clientPorts[at]),
      "advertise-client-urls": url(clientPorts[at]),
      "listen-peer-urls": url(peerPorts[at]),
      "initial-advertise-peer-urls": url(peerPorts[at]),
      "initial-cluster": IDS.map((id, i) => `${id}=${url(peerPorts[i])}`).join(),
      logger: "zap",
      "log-level": "error",
    };
    return stage.start(
      etcd,
      Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`),
    );
  });
  const addresses = clientPorts.map(addressOf);
  const find = async () => (await Promise.all(addresses.map(ifLeader))).find((found) => found !== null) ?? null;
  const leader = () => poll(find, AbortSignal.timeout(START_TIMEOUT_MS), "a leader of etcd");
  await leader();
  return { version, programs, addresses, leader };
}

async function ifLeader(address: string): Promise<{ address: string; index: number } | null> {
  const request = { method: "POST", body: "{}", signal: AbortSignal.timeout(2000) };
  try {
    const response = await fetch(`http://${address}/v3/maintenance/status`, request);
    const { leader, raftIndex, header } = (await response.json()) as Status;
    return leader === header.member_id ? { address, index: Number(raftIndex) } : null;
  } catch {
    return null; // the server is still starting
  }
}
