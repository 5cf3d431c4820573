import { ofNode } from "../core/entry.js";
import type { StreamItem } from "../events/buffer.js";
import type { RaftMetrics } from "../events/metrics.js";
import { FAILED_HANDSHAKE } from "../events/problems/unreachable.js";
import { SseParser } from "../remote/watch/sse-parser.js";
import type { ClusterClient } from "./cluster-client.js";

/** Asks the leader why the new member `id` makes no progress. Returns null if the leader knows no reason. */
export async function joinObstacle(cluster: ClusterClient, leader: string, id: string): Promise<string | null> {
  const { replication, unreachable, seq } = await cluster.json<RaftMetrics>(
    cluster.node(leader, "GET", "/metrics.json"),
  );
  const outage = ofNode(unreachable, id);
  const hasNeverAnswered = ofNode(replication, id)?.lastContactAt === null;
  const refusal = hasNeverAnswered ? await lastRefusal(cluster, leader, id, seq) : null;
  if (refusal !== null) return `the leader ${leader} has refused it: ${refusal}`;
  if (outage === undefined) return null;
  const suspects = FAILED_HANDSHAKE.test(outage) ? "the secrets or certificates of both" : "its address and cluster id";
  return `the leader ${leader} can't connect to it (${outage}); check that it runs, and ${suspects}`;
}

/** A node reports each refusal only once, perhaps before this command began. So this reads its past events. */
async function lastRefusal(cluster: ClusterClient, leader: string, id: string, seq: number): Promise<string | null> {
  const [parser, decoder] = [new SseParser(), new TextDecoder()];
  let reason: string | null = null;
  // Only with `metrics=true` does a busy node replay the rare events that have left its buffer.
  for await (const chunk of await cluster.download(leader, "/events?since=start&metrics=true", "GET")) {
    for (const { data } of parser.push(decoder.decode(chunk, { stream: true }))) {
      const item = JSON.parse(data) as StreamItem;
      if (item.type === "MessageRejected" && item.from === id) reason = item.reason;
      if ("seq" in item && item.seq >= seq) return reason;
    }
  }
  return reason;
}
