import { ClusterClient } from "../cluster-client.js";
import { exitText, leaderOf, metricsOf, type NodePlan, type NodeProcess, poll } from "../cluster.js";
import type { HttpClient } from "../http-client.js";

/** The part of a cluster that `Changes` uses to start and stop nodes. */
interface Processes {
  startMember(member: NodePlan): Promise<void>;
  processOf(id: string): Pick<NodeProcess, "stop">;
}

export interface ChangesParts {
  readonly cluster: Processes;
  readonly client: HttpClient;
  readonly signal: AbortSignal;
  readonly now: () => number;
  /** Called as soon as the new node serves HTTP. */
  readonly onJoined: (member: NodePlan) => void;
  /** Called after a node was removed, before it is stopped. */
  readonly onRemoved: (member: NodePlan) => void;
}

interface Transferred {
  readonly from: string;
  readonly to: string;
  readonly ms: number;
  /** The number of requests. A transfer that times out has no effect and is repeated. */
  readonly attempts: number;
}

/** The result of replacing a node. */
interface Replacement {
  readonly joined: NodePlan;
  readonly removed: NodePlan;
  /** The time from the request that added the node until the node was a voter. */
  readonly promotedMs: number;
  readonly removedMs: number;
  /** The leader had compacted its log through this index, or further, when the node joined. */
  readonly compactedThrough: number;
  readonly voters: readonly string[];
}

const CALL_TIMEOUT_MS = 15_000;
const MAX_ATTEMPTS = 5;
const STOP_TIMEOUT_MS = 15_000;

/** Transfers leadership and replaces a node over HTTP, like an operator. Any node can receive the requests. */
export class Changes {
  constructor(private readonly parts: ChangesParts) {}

  async transfer(members: readonly NodePlan[]): Promise<Transferred> {
    const admin = this.#admin(members);
    let attempts = 0;
    return this.#persist("a transfer of leadership", async () => {
      attempts += 1;
      const moved = await admin.json<Omit<Transferred, "attempts">>(admin.leader("POST", "/transfer", {}));
      return { ...moved, attempts };
    });
  }

  /** Starts `joiner` with an empty store, adds it, waits until it votes, then removes and stops a follower. */
  async replace(members: readonly NodePlan[], joiner: NodePlan): Promise<Replacement> {
    const { cluster, client, signal, now, onJoined, onRemoved } = this.parts;
    const admin = this.#admin(members);
    const { member: leader } = await poll(() => leaderOf(client, members), signal, "a leader");
    // The new node gets a snapshot only if the leader has compacted its log.
    const compactedThrough = await poll(
      async () => (await metricsOf(client, leader)).compacted.index || null,
      signal,
      `node ${leader.id} to compact its log`,
    );
    await cluster.startMember(joiner);
    onJoined(joiner);
    const addedAt = now();
    const http = joiner.url.replace("http://", "");
    const add = { [joiner.id]: { address: `127.0.0.1:${joiner.raftPort}`, metadata: { http } } };
    await this.#change(admin, { add }, (ids) => ids.includes(joiner.id));
    await this.#untilVoters(admin, (ids) => ids.includes(joiner.id), `node ${joiner.id} to become a voter`);
    const promotedMs = now() - addedAt;
    const { counters } = await metricsOf(client, joiner);
    if (counters.snapshotsReceived === 0)
      throw new Error(`node ${joiner.id} joined after the log was compacted, but received no snapshot`);

    const current = await poll(() => leaderOf(client, members), signal, "a leader");
    const removed = members.find(({ id }) => id !== current.member.id);
    if (removed === undefined) throw new Error("there is no follower to remove");
    const removedAt = now();
    await this.#change(admin, { remove: [removed.id] }, (ids) => !ids.includes(removed.id));
    const removedMs = now() - removedAt;
    const voters = await this.#untilVoters(
      admin,
      (ids) => !ids.includes(removed.id),
      `node ${removed.id} to be removed`,
    );
    onRemoved(removed);
    const { wasKilled, ...exit } = await cluster.processOf(removed.id).stop(STOP_TIMEOUT_MS);
    if (wasKilled || exit.code !== 0)
      throw new Error(`the removed node ${removed.id} ${exitText(exit)} instead of stopping with code 0`);
    return { joined: joiner, removed, promotedMs, removedMs, compactedThrough, voters };
  }

  /**
   * Changes the membership. Each attempt first checks whether the change has happened, because an earlier answer may be
   * lost.
   */
  async #change(
    admin: ClusterClient,
    change: Readonly<Record<string, unknown>>,
    isMade: (ids: readonly string[]) => boolean,
  ): Promise<void> {
    await this.#persist("a change of the membership", async () => {
      const { effective } = await admin.members();
      if (isMade(effective.members.map(({ id }) => id))) return true;
      return admin.json(admin.leader("POST", "/members", change));
    });
  }

  #persist<T>(what: string, attempt: () => Promise<T>): Promise<T> {
    let failures = 0;
    const tryAgain = (error: unknown): null => {
      failures += 1;
      if (failures === MAX_ATTEMPTS) throw error;
      return null;
    };
    return poll(() => attempt().catch(tryAgain), this.parts.signal, what);
  }

  /** Resolves with the voters once the committed configuration has the change. */
  #untilVoters(admin: ClusterClient, isWanted: (ids: readonly string[]) => boolean, goal: string): Promise<string[]> {
    const look = async (): Promise<string[] | null> => {
      const { effective, committed } = await admin.members();
      const ids = effective.members.filter(({ role }) => role === "voter").map(({ id }) => id);
      return committed.index === effective.index && !effective.isJoint && isWanted(ids) ? ids : null;
    };
    return poll(look, this.parts.signal, goal);
  }

  #admin(members: readonly NodePlan[]): ClusterClient {
    const { client, now } = this.parts;
    return new ClusterClient({
      http: client,
      endpoints: members.map(({ url }) => url.replace("http://", "")),
      timeoutMs: CALL_TIMEOUT_MS,
      now,
    });
  }
}
