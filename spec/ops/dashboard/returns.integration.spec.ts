import * as fc from "fast-check";
import { initialMetrics } from "../../../lib/index.js";
import { type Frame, framesOf } from "../../../lib/ops/dashboard/cluster.js";
import { stateItem } from "../../../lib/ops/dashboard/facts.js";
import { History } from "../../../lib/ops/dashboard/history.js";
import { Findings, incidentsOf } from "../../../lib/ops/dashboard/incidents.js";
import { partsOf } from "../../../lib/ops/dashboard/words.js";
import { defined } from "../../support/defined.js";
import { seeded } from "../../support/fuzz.js";
import { ScriptedCluster } from "./scripted-cluster.js";

const IDS = ["a", "b", "c"];

/** A page that watches a scripted cluster, and updates its account after each step. */
class Watched {
  readonly cluster = new ScriptedCluster();
  readonly #history = new History();
  readonly #findings = new Findings();
  frames: Frame[] = [];
  incidents: string[] = [];

  constructor() {
    for (const id of IDS) this.connect(id);
    this.update(5000);
  }

  connect(id: string): void {
    this.#history.add(id, { type: "Connected", clockOffsetMs: 0 }, this.cluster.timeMs);
  }

  disconnect(id: string): void {
    this.#history.add(id, { type: "Disconnected", reason: "no answer" }, this.cluster.timeMs);
  }

  /** The stream of a real node begins with its empty metrics. */
  restart(id: string): void {
    const { runId, wallTime } = this.cluster.restart(id);
    this.#history.add(id, stateItem(initialMetrics(id, runId)), wallTime);
  }

  /** Shows the new events to the page, and then lets `ms` pass. */
  update(ms: number): void {
    for (const event of this.cluster.events.splice(0)) this.#history.add(event.nodeId, event, event.wallTime);
    this.frames = framesOf(this.#history, this.frames);
    this.incidents = incidentsOf(this.frames, this.#findings).map(({ text }) => partsOf(text).join(""));
    this.cluster.timeMs += ms;
  }

  /** Runs the steps in the order of their times. */
  play(steps: readonly Step[]): void {
    const startMs = this.cluster.timeMs;
    for (const [afterMs, step] of steps.toSorted(([a], [b]) => a - b)) {
      this.cluster.timeMs = startMs + afterMs;
      step();
      this.update(0);
    }
    this.update(5000);
  }
}

type Step = readonly [afterMs: number, step: () => unknown];

describe("the account of a return", () => {
  it("tells of each restart once, and of no other return, in any order of the events", async () => {
    const outages = fc
      .shuffledSubarray(IDS, { minLength: 1 })
      .chain((killed) => fc.tuple(fc.constant(killed), fc.subarray(killed, { minLength: 1 })));
    const delays = fc.iterator(fc.noBias(fc.integer({ min: 1, max: 400 })), { minLength: Infinity });
    await fc.assert(
      fc.property(outages, fc.boolean(), delays, ([killed, started], isAtOnce, delaysMs) => {
        const delay = (): number => delaysMs.next().value as number;
        const page = new Watched();
        const { cluster } = page;
        const survivors = IDS.filter((id) => !killed.includes(id));
        const loss = (id: string, peers: readonly string[]): Step[] => [
          [delay(), () => page.disconnect(id)],
          ...peers.map((peer): Step => [delay(), () => cluster.emit(peer, "PeerUnreachable", { peer: id })]),
        ];
        if (isAtOnce) page.play(killed.flatMap((id) => loss(id, survivors)));
        else for (const [i, id] of killed.entries()) page.play(loss(id, [...survivors, ...killed.slice(i + 1)]));
        if (killed.includes("a")) for (const id of survivors) cluster.emit(id, "LeaderLost", { previousLeaderId: "a" });

        const startsMs = new Map(started.map((id) => [id, 50 + delay()]));
        const steps: Step[] = [];
        for (const [id, startMs] of startsMs) {
          steps.push([startMs, () => page.restart(id)], [startMs + delay(), () => page.connect(id)]);
          // The page corrects no clock offset below 50 ms, so a peer may seem to reach a node before its start.
          for (const peer of survivors)
            steps.push([startMs - 50 + delay(), () => cluster.emit(peer, "PeerRecovered", { peer: id })]);
          for (const peer of killed.filter((each) => each !== id)) {
            const [triedMs, peerMs] = [startMs + delay(), startsMs.get(peer) ?? Infinity];
            if (triedMs > peerMs + 100) continue; // the peer listens already
            steps.push([triedMs, () => cluster.emit(id, "PeerUnreachable", { peer, atStart: true })]);
            if (peerMs < Infinity)
              steps.push([Math.max(triedMs, peerMs) + delay(), () => cluster.emit(id, "PeerRecovered", { peer })]);
          }
        }
        page.play(steps);

        const account = page.incidents.join("\n");
        const idsIn = (pattern: RegExp): string[] => [...(account.match(pattern) ?? [])].sort();
        expect(idsIn(/\w(?= restarted)/g)).toEqual(started.toSorted());
        expect(account).not.toContain("is reachable again");
        expect(account).not.toMatch(/restarted.*became unreachable/s);
        expect(idsIn(/(?<=is connected to )\w/g)).toEqual(
          idsIn(/(?<=has no connection to )\w/g).filter((id) => started.includes(id)),
        );
      }),
      seeded(300),
    );
  });

  it("does not take the silence of a member that has just started for the return of another", () => {
    const page = new Watched();
    for (const id of "ab") {
      page.cluster.emit("c", "PeerUnreachable", { peer: id });
      page.disconnect(id);
    }
    page.update(5000);
    page.restart("b");
    page.cluster.emit("c", "PeerRecovered", { peer: "b" });
    page.cluster.elect("b", "c");
    page.update(0);
    expect(defined(page.frames.at(-1)).nodes.get("a")?.status).toBe("down");
  });

  it("does not credit a later restart to an earlier return", () => {
    const page = new Watched();
    const byPeers = (type: "PeerUnreachable" | "PeerRecovered"): void => {
      for (const id of "ab") page.cluster.emit(id, type, { peer: "c" });
      page.update(300);
    };
    page.disconnect("c");
    for (const type of ["PeerUnreachable", "PeerRecovered", "PeerUnreachable"] as const) byPeers(type);
    page.restart("c");
    byPeers("PeerRecovered");
    expect(page.incidents.filter((text) => text.includes(" after "))).toEqual([
      "c is reachable again after 300 ms.",
      "c restarted and is back after 300 ms.",
    ]);
  });

  it("ends the line about the page's connection, after its last loss", () => {
    const page = new Watched();
    for (let i = 0; i < 2; i++) {
      page.disconnect("b");
      page.update(3000);
      expect(page.incidents.at(-1)).toMatch(/^The page has no connection to b/);
      page.connect("b");
      page.update(1000);
    }
    expect(page.incidents.slice(1)).toEqual([
      "The page has no connection to b: no answer. This recurred for 4 s.",
      "The page is connected to b again after 3 s.",
    ]);
  });

  it("ends the line about a link between two members", () => {
    const page = new Watched();
    page.cluster.emit("b", "PeerUnreachable", { peer: "c", error: "connect ECONNREFUSED" });
    page.update(3000);
    page.cluster.emit("b", "PeerRecovered", { peer: "c" });
    page.update(0);
    expect(page.incidents.slice(1)).toEqual([
      "b can't reach c (connection refused).",
      "b can reach c again after 3 s.",
    ]);
  });
});
