import { compileFunction } from "node:vm";
import * as rxjs from "rxjs";
import { describeEvent, type EventType, ofType } from "../../lib/index.js";
import { type Line, MAX_LINES } from "../../playground/pipe.js";
import { Player } from "../../playground/player.js";

function playerOf(place: string, kinds: readonly EventType[]): Player {
  const player = new Player(place);
  player.set({ speed: 1 });
  player.pipe.choose(kinds);
  return player;
}

const kindsIn = ({ pipe }: Player): Set<EventType> => new Set(pipe.lines.map(({ type }) => type));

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
      expect(player.pipe.lines).toEqual(emitted.slice(0, MAX_LINES));
    },
  );

  it("emits a kind from the moment it is chosen, and forgets a kind that is no longer chosen", async () => {
    const player = playerOf("nodes/3", ["NewLeader"]);
    await player.start();
    player.chooseKind("CommitAdvanced", true);
    expect(kindsIn(player)).toEqual(new Set(["NewLeader"]));
    await player.tick(1000);
    expect(kindsIn(player)).toEqual(new Set(["NewLeader", "CommitAdvanced"]));
    player.chooseKind("CommitAdvanced", false);
    await player.tick(1000);
    expect(kindsIn(player)).toEqual(new Set(["NewLeader"]));
  });

  it("goes on after a node is killed, and has the events of its next run", async () => {
    const player = playerOf("nodes/3", ["NodeStarted"]);
    await player.start();
    player.intervene((cluster) => cluster.server("B").kill());
    player.intervene((cluster) => cluster.server("B").restart());
    await player.tick(100);
    expect(player.pipe.lines.map(({ nodeId }) => nodeId)).toEqual(["B", "C", "B", "A"]);
  });
});
