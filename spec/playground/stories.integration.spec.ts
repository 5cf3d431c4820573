import { framesOf } from "../../lib/ops/dashboard/cluster.js";
import { History } from "../../lib/ops/dashboard/history.js";
import { incidentsOf } from "../../lib/ops/dashboard/incidents.js";
import { partsOf } from "../../lib/ops/dashboard/words.js";
import type { RaftEvent } from "../../lib/index.js";
import { Player } from "../../playground/player.js";
import { STORIES } from "../../playground/stories.js";

/** The cluster at the end of a step. Most texts have one word for each node, from A to E. */
function factsOf({ cluster, answer }: Player, events: readonly RaftEvent[]) {
  const { nodes, flights } = cluster.scene;
  const each = (word: (node: (typeof nodes)[number]) => string | number | null) =>
    nodes.map((node) => String(word(node) ?? "") || "-").join(" ");
  const { voters, votersOutgoing } = cluster.view("A").configuration;
  return {
    roles: each(({ role }) => role),
    terms: each(({ term }) => term),
    votes: each(({ votedFor }) => votedFor),
    /** The term of each durable entry. */
    logs: each(({ log }) => log.map(({ term, isDurable }) => (isDurable ? term : "")).join("")),
    third: each(({ log }) => (log[2]?.kind === "noop" ? "noop" : (log[2]?.text ?? null))),
    committed: each(({ committed }) => committed),
    keys: each(({ keys }) => keys.map((pair) => pair.join("=")).join()),
    voters: [votersOutgoing.join(""), voters.join("")].join(" ").trim(),
    messages: [...new Set(flights.map(({ from, message }) => `${from} ${message.type}`))],
    timeouts: events
      .flatMap(({ type, nodeId, term }) => (type === "ElectionTimeoutElapsed" && term > 1 ? nodeId : []))
      .join(" "),
    winners: events.flatMap(({ type, nodeId, term }) => (type === "ElectionWon" ? `${nodeId}${term}` : [])).join(" "),
    stepDowns: events.flatMap((event) => (event.type === "LeadershipLost" ? event.reason : [])),
    cut: [...cluster.links.keys()].join(" "),
    answer,
  };
}

const WAITS = "The client waits for an answer…";

/** The claims of each step's sentence. */
const CLAIMS: Record<string, Partial<Record<keyof ReturnType<typeof factsOf>, unknown>>[]> = {
  election: [
    { roles: "leader follower follower follower follower", timeouts: "" },
    { roles: "down follower follower follower follower", messages: [] },
    { timeouts: "B", messages: ["B preVoteRequest"], terms: "2 2 2 2 2" },
    { roles: "down candidate follower follower follower", terms: "2 3 2 2 2", messages: ["B voteRequest"] },
    { votes: "A B B B B", winners: "A2 B3" },
    { third: "- noop noop noop noop", committed: "2 3 3 3 3" },
    { roles: "follower leader follower follower follower", terms: "3 3 3 3 3", logs: "123 123 123 123 123" },
  ],
  "split-vote": [
    { roles: "down follower follower follower follower", voters: "ABCDE" },
    { roles: "down candidate follower follower candidate", terms: "2 3 2 2 3", votes: "A B A A E" },
    { votes: "A B B E E", terms: "2 3 3 3 3", winners: "A2", messages: [], timeouts: "" },
    { timeouts: "C", winners: "A2" },
    { winners: "A2 C4", logs: "12 124 124 124 124" },
  ],
  "figure-8": [
    { third: "x=1 x=1 - - -", answer: WAITS },
    { roles: "down follower follower follower leader", votes: "A - E E E", logs: "122 122 12 12 123" },
    {
      roles: "leader follower follower follower down",
      winners: "A2 E3 A4",
      committed: "0 2 2 2 2",
      logs: "1224 122 12 12 123",
    },
    { third: "x=1 x=1 x=1 - noop", logs: "1224 122 122 12 123", committed: "0 2 2 2 2" },
    { roles: "down follower follower follower leader", votes: "A E E E E", winners: "A2 E3 A4 E5" },
    { third: "x=1 noop noop noop noop", keys: "- - - - -" },
    { logs: "1235 1235 1235 1235 1235", keys: "- - - - -" },
  ],
  "cut-off": [
    { cut: "A–C A–D A–E B–C B–D B–E", roles: "leader follower follower follower follower" },
    { third: "x=1 x=1 - - -", committed: "2 2 2 2 2", answer: WAITS },
    { stepDowns: ["quorumLost"], winners: "A2" },
    { winners: expect.stringMatching(/^A2 [CDE]3$/), terms: "2 2 3 3 3" },
    { logs: "122 122 1233 1233 1233", keys: "- - x=2 x=2 x=2", answer: "x=2 is committed as entry 4." },
    {
      cut: "",
      logs: "1233 1233 1233 1233 1233",
      keys: "x=2 x=2 x=2 x=2 x=2",
      answer: expect.stringContaining("did not take effect"),
    },
  ],
  membership: [
    { voters: "ABC", keys: "x=1 x=1 x=1" },
    { voters: "ABC", roles: "leader follower follower learner learner", logs: "1222 1222 1222 1222 1222" },
    { voters: "ABC ABCDE", logs: "12222 1222 1222 1222 1222" },
    { voters: "ABCDE", logs: "122222 12222 12222 12222 12222", committed: "5 4 4 4 4" },
    { committed: "6 6 6 6 6", winners: "A2", stepDowns: [], answer: "D and E are voters." },
    { roles: "leader down down follower follower", keys: "x=2 - - x=2 x=2" },
  ],
};

async function open(place: string) {
  const player = new Player(place);
  const events: RaftEvent[] = [];
  player.updates.subscribe((update) => {
    if (update.type === "items") events.push(...update.items.filter((item) => "nodeId" in item));
  });
  await player.start();
  return { player, events };
}

async function watchStep(player: Player, frameMs: number): Promise<void> {
  const endMs = player.now() + 3000;
  do await player.tick(frameMs);
  while (!player.isWaiting && player.now() < endMs);
  expect(player.isWaiting).toBe(true);
}

describe.each(STORIES)("the story $id", ({ id, steps }) => {
  afterEach(() => jest.restoreAllMocks());

  it("does what each step says, and a link to the last step gives the same events", async () => {
    jest.spyOn(Date, "now").mockReturnValue(1_700_000_000_000); // both runs begin at this wall time
    const { player, events } = await open(id);
    const facts = [];
    while (facts.length < steps.length) {
      if (facts.length > 0) player.next();
      await watchStep(player, 77.7);
      facts.push(factsOf(player, events));
    }
    expect(facts).toMatchObject(CLAIMS[id] ?? []);

    const linked = await open(player.place);
    await watchStep(linked.player, 100_000);
    const textOf = (event: RaftEvent) => JSON.stringify(event);
    expect(linked.events.map(textOf)).toEqual(events.map(textOf));
  });
});

it("the dashboard tells each crash of figure 8 once, although another node restarts at the same instant", async () => {
  const player = new Player("figure-8/6");
  const history = new History();
  player.updates.subscribe((update) => {
    const add = history.add.bind(history);
    if (update.type === "items") for (const item of update.items) add(update.node, item, player.now());
    if (update.type === "connected") add(update.node, { type: "Connected", clockOffsetMs: 0 }, player.now());
    if (update.type === "disconnected") add(update.node, { type: "Disconnected", reason: "" }, player.now());
  });
  await player.start();
  const failures = incidentsOf(framesOf(history)).filter(({ tone }) => tone !== "good");
  expect(failures.map(({ text }) => partsOf(text).join("").split(" (")[0])).toEqual(
    ["A", "E", "A"].map((id) => `${id}, the leader, became unreachable`),
  );
});

it("figure 8 ends differently if entry 4 reaches a majority: E can't win, and x=1 stays", async () => {
  const { player, events } = await open("figure-8/4");
  const { cluster } = player;
  await watchStep(player, 1000);
  cluster.loses = (_from, to) => to === "D";
  await cluster.run(1000);
  expect(factsOf(player, events).logs).toBe("1224 1224 1224 12 123");
  await player.story?.steps[4]?.act?.(cluster);
  await cluster.run(3000);
  expect(factsOf(player, events)).toMatchObject({ winners: "A2 E3 A4", keys: "- x=1 x=1 - -" });
});
