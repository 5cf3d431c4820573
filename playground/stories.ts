import type { LogIndex, NodeId, PeerMessage } from "../lib/index.js";
import type { Cluster, ClusterOptions } from "./cluster.js";
import type { NodeView } from "./scene.js";

/** A scripted scenario that runs on real nodes. At the start, node A leads in term 2 and every log has two entries. */
export interface Story extends ClusterOptions {
  /** The story's name in URLs. */
  readonly id: string;
  readonly title: string;
  readonly steps: readonly Step[];
}

/** One step of a story. `spec/playground/stories.integration.spec.ts` checks that the cluster does what `text` says. */
export interface Step {
  readonly text: string;
  /**
   * Runs at the start of the step. May return a promise for the result of a client call. The page shows the result when
   * it arrives, but the step does not wait for the result.
   */
  readonly act?: ((cluster: Cluster) => Promise<string>) | ((cluster: Cluster) => void);
  /** The step ends `thenMs` after this condition holds. Without a condition, the step lasts `thenMs`. */
  readonly until?: Condition;
  /** How long the step continues after `until` holds, in virtual ms. Default 0. */
  readonly thenMs?: number;
}

type Condition = (cluster: Cluster) => boolean;

const isAtRest: Condition = (cluster) => cluster.isAtRest;
const hasRole =
  (id: NodeId, role: NodeView["role"]): Condition =>
  (cluster) =>
    cluster.view(id).role === role;
const hasCommitted =
  (id: NodeId, index: LogIndex): Condition =>
  (cluster) =>
    cluster.view(id).committed >= index;
const hasOnDisk =
  (id: NodeId, index: LogIndex): Condition =>
  (cluster) =>
    cluster.view(id).log[index - 1]?.isDurable === true;

/** About half a network delay. A step with this `thenMs` ends while the latest messages are in mid-flight. */
const MID_FLIGHT_MS = 14;

const ELECTION: Story = {
  id: "election",
  title: "Election",
  size: 5,
  steps: [
    {
      text: "Node A leads. The arc around each follower is its election timer, and every heartbeat from A resets the timer.",
      thenMs: 100,
    },
    {
      text: "Node A crashes. The heartbeats stop, so the timers run down.",
      act: (cluster) => cluster.server("A").kill(),
      thenMs: 200,
    },
    {
      text: "B's timer runs out first. B asks the others whether they would vote for it. This pre-vote changes nobody's term.",
      until: hasRole("B", "preCandidate"),
      thenMs: MID_FLIGHT_MS,
    },
    {
      text: "A majority says yes. So B becomes a candidate: it begins term 3, votes for itself, and asks for real votes.",
      until: (cluster) => cluster.view("B").votedFor === "B",
      thenMs: MID_FLIGHT_MS,
    },
    {
      text: "Each node has one vote in a term. C, D and E give theirs to B. Three votes of five are enough, so B leads.",
      until: hasRole("B", "leader"),
    },
    {
      text: "B begins its term with an empty entry, and copies it to the others. Once a majority has the entry on disk, it is committed.",
      until: isAtRest,
    },
    {
      text: "Node A restarts. It learns of term 3, follows B, and receives the entry that it missed.",
      act: (cluster) => cluster.server("A").restart(),
      until: isAtRest,
    },
  ],
};

const SPLIT_VOTE: Story = {
  id: "split-vote",
  title: "Split vote",
  size: 5,
  steps: [
    {
      text: "The leader A crashes. Four nodes are left, and a new leader still needs three votes: a majority of all five.",
      act: (cluster) => cluster.server("A").kill(),
      thenMs: 258,
    },
    {
      text: "We arrange some bad luck: B and E campaign at the same instant. Both pass the pre-vote, and each votes for itself in term 3.",
      act: (cluster) => {
        for (const id of ["B", "E"]) cluster.server(id).node.campaign();
      },
      until: (cluster) => cluster.view("B").votedFor === "B",
      thenMs: MID_FLIGHT_MS,
    },
    {
      text: "C hears B first, and D hears E first. Nobody may vote twice in a term, so the vote is split two against two. Term 3 has no leader.",
      thenMs: 70,
    },
    {
      text: "Raft breaks the tie by chance: each node waits for a random time. Now one timer runs out before the others.",
      until: ({ scene }) => scene.nodes.some(({ role }) => role === "preCandidate"),
      thenMs: MID_FLIGHT_MS,
    },
    {
      text: "The head start is enough: this node wins term 4. The split vote has cost time, but no data.",
      until: isAtRest,
    },
  ],
};

/** True for pre-vote requests from nodes other than `winner`. Dropping them ensures that only `winner` can win. */
function isRivalOf(winner: NodeId, from: NodeId, message: PeerMessage): boolean {
  return message.type === "preVoteRequest" && from !== winner;
}

const FIGURE_8: Story = {
  id: "figure-8",
  title: "Figure 8",
  size: 5,
  maxAppendBytes: 1,
  steps: [
    {
      text: "Is an entry safe once a majority has it? Figure 8 of the Raft paper says: not always. The leader A appends x=1 as entry 3, but an unlucky network delivers it only to B.",
      act: (cluster) => {
        cluster.loses = (_from, to, { type }) => type === "append" && to !== "B";
        return cluster.write("x", "1");
      },
      until: hasOnDisk("B", 3),
    },
    {
      text: "Node A crashes. E wins term 3 with the votes of C and D. It appends a different entry 3, which reaches nobody.",
      act: (cluster) => {
        cluster.loses = (from, _to, message) => isRivalOf("E", from, message) || message.type === "append";
        cluster.server("A").kill();
      },
      until: hasOnDisk("E", 3),
    },
    {
      text: "E crashes. Node A restarts: it still has its log, but has forgotten which entries are committed. It wins term 4, and begins its term with entry 4.",
      act: (cluster) => {
        cluster.loses = (from, to, message) =>
          isRivalOf("A", from, message) ||
          (message.type === "append" && (to === "D" || message.entries.some(({ index }) => index === 4)));
        cluster.server("E").kill();
        cluster.server("A").restart();
      },
      until: hasOnDisk("A", 4),
    },
    {
      text: "Entry 4 reaches nobody, but x=1 reaches C. Now a majority has x=1: A, B and C. Yet A does not commit it, because the entry is from an older term. The next steps show why.",
      until: (cluster) => cluster.server("A").node.metrics.value.replication["C"]?.matched === 3,
    },
    {
      text: "Node A crashes again, and E restarts. E's log ends in term 3, while the logs of B, C and D end in term 2. So they vote for E, and E leads term 5.",
      act: (cluster) => {
        cluster.loses = (from, _to, message) => isRivalOf("E", from, message);
        cluster.server("A").kill();
        cluster.server("E").restart();
      },
      until: hasRole("E", "leader"),
    },
    {
      text: "E overwrites x=1 on B and C, although a majority had it. No promise is broken: x=1 was never committed, so no client was told that it is safe.",
      until: isAtRest,
    },
    {
      text: "Node A returns and loses x=1 too. Had its entry 4 reached a majority, E could not have won. So a leader commits old entries only together with an entry of its own term.",
      act: (cluster) => cluster.server("A").restart(),
      until: isAtRest,
    },
  ],
};

const CUT_OFF: Story = {
  id: "cut-off",
  title: "Leader cut off",
  seed: 1, // with this seed, C, D and E elect a leader on their first try
  size: 5,
  steps: [
    {
      text: "The network splits: A and B are on one side, and C, D and E are on the other. Node A still leads.",
      act: (cluster) => {
        for (const id of ["A", "B"]) cluster.setLinks(id, "cut", ["C", "D", "E"]);
      },
      thenMs: 39,
    },
    {
      text: "A client sends x=1 to A. Only A and B get the entry. Two of five is not a majority, so the entry is not committed, and the client waits.",
      act: (cluster) => cluster.write("x", "1"),
      thenMs: 70,
    },
    {
      text: "No majority has answered A for a whole election timeout. So A steps down by itself, before any other node leads.",
      until: hasRole("A", "follower"),
    },
    {
      text: "C, D and E are a majority. They elect a leader for term 3.",
      until: ({ leader }) => leader?.committed === 3,
    },
    {
      text: "Another client sends x=2 to the new leader. Three nodes store the entry, so it is committed. The logs of the two sides now disagree.",
      act: (cluster) => cluster.write("x", "2"),
      until: (cluster) => ["C", "D", "E"].every((id) => hasCommitted(id, 4)(cluster)),
    },
    {
      text: "The network heals. A and B follow the new leader and drop x=1, which was never committed. All five nodes agree on x=2.",
      act: (cluster) => cluster.repair(),
      until: isAtRest,
    },
  ],
};

const MEMBERSHIP: Story = {
  id: "membership",
  title: "New members",
  size: 3,
  steps: [
    {
      text: "Three voters commit x=1. They can survive one crash. To survive two, the cluster must grow to five voters.",
      act: (cluster) => cluster.write("x", "1"),
      until: isAtRest,
    },
    {
      text: "D and E start with empty disks. The leader adds them as learners with entry 4. Learners receive the whole log, but don't count towards a majority.",
      act: async (cluster) => {
        for (const id of ["D", "E"]) cluster.addServer(id);
        const add = { D: { address: "memory:D", autoPromote: false }, E: { address: "memory:E", autoPromote: false } };
        await cluster.server("A").call((node) => node.changeMembership({ add }));
        return "D and E are learners.";
      },
      until: isAtRest,
    },
    {
      text: "Making D and E voters in one step could allow two leaders: one elected by A and B, one by C, D and E. So entry 5 is a joint configuration. Decisions now need two of the old three voters, and three of the new five.",
      act: async (cluster) => {
        await cluster.server("A").call((node) => node.changeMembership({ promote: ["D", "E"] }));
        return "D and E are voters.";
      },
      until: hasOnDisk("A", 5),
      thenMs: 6,
    },
    {
      text: "Both majorities have stored entry 5, so it is committed. Now the leader appends entry 6, which names only the new set of five voters.",
      until: hasCommitted("A", 5),
      thenMs: MID_FLIGHT_MS,
    },
    { text: "Entry 6 is committed, and the change is complete. Node A was the leader throughout.", until: isAtRest },
    {
      text: "B and C crash, which would have stopped the old cluster. But A, D and E are three of five, and commit x=2.",
      act: (cluster) => {
        for (const id of ["B", "C"]) cluster.server(id).kill();
        return cluster.write("x", "2");
      },
      until: isAtRest,
    },
  ],
};

export const STORIES: readonly Story[] = [ELECTION, SPLIT_VOTE, FIGURE_8, CUT_OFF, MEMBERSHIP];
