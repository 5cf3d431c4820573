import { compileFunction } from "node:vm";
import * as rxjs from "rxjs";
import { describeEvent, type EventType, ofType } from "../../lib/index.js";
import { type Line, MAX_LINES, Pipe } from "../../playground/pipe.js";
import { Player } from "../../playground/player.js";

function playerOf(place: string, kinds: readonly EventType[]): Player {
  const player = new Player(place);
  player.set({ speed: 1 });
  player.pipe.choose(kinds);
  return player;
}

const kindsIn = ({ pipe }: Player): Set<EventType> => new Set(pipe.linesAt(Infinity).map(({ type }) => type));

describe("the playground's pipe", () => {
  it.each<[EventType[]]>([[["NewLeader"]], [["VoteGranted", "RoleChanged"]], [[]]])(
    "emits what its code emits, for the kinds %j",
    async (kinds) => {
      const player = playerOf("election/7", kinds);
      const emitted: Line[] = [];
      const show = (line: Line): unknown => emitted.unshift(line);
      const scope = { ...rxjs, events: player.cluster.events, ofType, describeEvent, show };
      Reflect.apply(compileFunction(player.pipe.code, Object.keys(scope)), undefined, Object.values(scope));
      await player.start();
      expect(emitted.length).toBeGreaterThan(kinds.length === 0 ? MAX_LINES : 0);
      expect(player.pipe.linesAt(Infinity)).toEqual(emitted.slice(0, MAX_LINES));
    },
  );

  it("emits the past and the future of a chosen kind, and forgets a kind that is no longer chosen", async () => {
    const player = playerOf("nodes/3", ["NewLeader"]);
    await player.start();
    player.chooseKind("CommitAdvanced", true);
    expect(kindsIn(player)).toEqual(new Set(["NewLeader", "CommitAdvanced"]));
    const chosenAtMs = player.now();
    await player.tick(1000);
    expect(player.pipe.newest?.wallTime).toBeGreaterThan(chosenAtMs);
    player.chooseKind("CommitAdvanced", false);
    await player.tick(1000);
    expect(kindsIn(player)).toEqual(new Set(["NewLeader"]));
  });

  it.each<[EventType[]]>([[["VoteGranted"]], [["RoleChanged", "CommitAdvanced"]], [[]]])(
    "shows the same lines whether the kinds %j are chosen before or after the events",
    async (kinds) => {
      const player = playerOf("election/6", ["NodeStopped"]);
      const early = new Pipe(player.cluster.events);
      early.choose(kinds);
      await player.start();
      player.pipe.choose(kinds);
      expect(early.linesAt(Infinity)).not.toEqual([]);
      expect(player.pipe.linesAt(Infinity)).toEqual(early.linesAt(Infinity));
    },
  );

  it("shows the lines of a past moment, although many have followed", async () => {
    const player = playerOf("nodes/3", []);
    await player.start();
    const [timeMs, lines] = [player.now(), player.pipe.linesAt(Infinity)];
    await player.tick(5000);
    expect(player.pipe.linesAt(Infinity).at(-1)?.wallTime).toBeGreaterThan(timeMs);
    expect(player.pipe.linesAt(timeMs)).toEqual(lines);
  });

  it("forgets old routine events, but not the last election", async () => {
    const player = playerOf("nodes/3", []);
    const small = new Pipe(player.cluster.events, 1000);
    await player.start();
    const earlyMs = player.now();
    await player.tick(60_000);
    const linesOf = (pipe: Pipe, kind: EventType, timeMs: number): Line[] => {
      pipe.choose([kind]);
      return pipe.linesAt(timeMs);
    };
    expect(linesOf(player.pipe, "CommitAdvanced", earlyMs)).not.toEqual([]);
    expect(linesOf(small, "CommitAdvanced", earlyMs)).toEqual([]);
    expect(linesOf(small, "NewLeader", Infinity)).toHaveLength(3);
  });

  it("goes on after a node is killed, and has the events of its next run", async () => {
    const player = playerOf("nodes/3", ["NodeStarted"]);
    await player.start();
    player.intervene((cluster) => cluster.server("B").kill());
    player.intervene((cluster) => cluster.server("B").restart());
    await player.tick(100);
    expect(player.pipe.linesAt(Infinity).map(({ nodeId }) => nodeId)).toEqual(["B", "C", "B", "A"]);
  });
});
