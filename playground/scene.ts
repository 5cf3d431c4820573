import type { Configuration, EntryKind, LogId, LogIndex, NodeId, PeerMessage, Role, Term } from "../lib/index.js";

/** Everything needed to draw the cluster at one moment. Scenes are immutable, so they can share unchanged parts. */
export interface Scene {
  /** Virtual time in ms since 1970. All other times in a scene use the same clock. */
  readonly timeMs: number;
  readonly nodes: readonly NodeView[];
  /** Link states, keyed by `linkName`. Links that are not listed are `fast`. */
  readonly links: ReadonlyMap<string, LinkState>;
  readonly flights: readonly Flight[];
}

export interface NodeView {
  readonly id: NodeId;
  readonly role: Role | "down";
  readonly term: Term;
  readonly votedFor: NodeId | null;
  readonly configuration: Configuration;
  /** When the election timer fires; null for leaders, non-voters and nodes that are down. */
  readonly timeoutAtMs: number | null;
  readonly log: readonly EntryView[];
  readonly compacted: LogIndex;
  /** The commit index, as far as this node knows it. */
  readonly committed: LogIndex;
  readonly keys: Keys;
  readonly isDiskSlow: boolean;
}

export interface EntryView extends LogId {
  readonly kind: EntryKind;
  /** For a command, `key=value`; otherwise empty. */
  readonly text: string;
  readonly isDurable: boolean;
}

/** The state of the playground's state machine. */
export type Keys = readonly (readonly [key: string, value: string])[];

export type LinkState = "fast" | "slow" | "cut";

/** A message on its way. */
export interface Flight {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly message: PeerMessage;
  readonly sentMs: number;
  readonly arrivesMs: number;
  readonly isLost: boolean;
}

/** Returns the name of the link between two nodes, such as `A–B`. The order of the arguments does not matter. */
export function linkName(a: NodeId, b: NodeId): string {
  return a < b ? `${a}–${b}` : `${b}–${a}`;
}

export function linkState({ links }: Pick<Scene, "links">, a: NodeId, b: NodeId): LinkState {
  return links.get(linkName(a, b)) ?? "fast";
}

/** Every pair of nodes, once. */
export function pairsOf({ nodes }: Scene): (readonly [NodeId, NodeId])[] {
  return nodes.flatMap((a, place) => nodes.slice(place + 1).map((b) => [a.id, b.id] as const));
}

/** The leader with the highest term. A leader of an older term may not know yet that it is deposed. */
export function leaderOf(nodes: readonly NodeView[]): NodeView | undefined {
  return nodes.filter(({ role }) => role === "leader").sort((a, b) => b.term - a.term)[0];
}

/** Says in a sentence or two how the cluster is doing. */
export function describeScene(scene: Scene): string {
  const running = scene.nodes.filter(({ role }) => role !== "down");
  const leader = leaderOf(running);
  const voters = (leader ?? running[0])?.configuration.voters;
  if (voters === undefined) return "All nodes are down, but their disks keep the logs. Restart a majority.";
  if (voters.length === 0) return "The nodes are bootstrapping a cluster.";
  const majority = Math.floor(voters.length / 2) + 1;
  const quorum = `${majority} of the ${voters.length} voters`;
  const reachesMajority = (node: NodeView): boolean =>
    running.filter(({ id }) => voters.includes(id) && linkState(scene, node.id, id) !== "cut").length >= majority;
  if (!running.some(reachesMajority))
    return `No node reaches ${quorum}, so no new write can be committed. Restart nodes or repair links.`;
  if (leader !== undefined) {
    return reachesMajority(leader)
      ? `Node ${leader.id} leads in term ${leader.term} and copies its log to the others. A write is committed once ${quorum} have it on disk.`
      : `Node ${leader.id} still leads, but no longer reaches ${quorum}. It will step down.`;
  }
  return running.some(({ role }) => role === "candidate" || role === "preCandidate")
    ? `An election is under way. The winner needs the votes of ${quorum}.`
    : "There is no leader. The first node whose timer runs out will ask the others for their votes.";
}

/** Keeps recent scenes for the time slider. */
export class SceneHistory {
  readonly #scenes: Scene[] = [];

  /** @param capacity the maximum number of scenes. Five busy nodes produce about 100 scenes per virtual second. */
  constructor(private readonly capacity = 30_000) {}

  /** Adds the newest scene. Replaces the previous scene if both have the same timestamp. */
  add(scene: Scene): void {
    if (this.#scenes.at(-1)?.timeMs === scene.timeMs) this.#scenes.pop();
    if (this.#scenes.length >= this.capacity) this.#scenes.splice(0, Math.ceil(this.capacity / 10));
    this.#scenes.push(scene);
  }

  /** The latest scene at or before `timeMs`; undefined if the history does not go back that far. */
  at(timeMs: number): Scene | undefined {
    return this.#scenes.findLast((scene) => scene.timeMs <= timeMs);
  }
}
