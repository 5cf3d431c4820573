import type { RaftEventBody } from "../../../lib/core/events.js";
import { problemsOf } from "../../../lib/events/problems/fold.js";
import { problemOf } from "../../../lib/events/problems/rules.js";
import { initialMetrics, type RaftMetrics, reduceMetrics } from "../../../lib/index.js";
import { History } from "../../../lib/ops/dashboard/history.js";
import type { OpsNode } from "../../../lib/ops/http/handler.js";
import { Readiness } from "../../../lib/ops/http/status-routes.js";
import { NOTES } from "../../ops/http/served-cluster.js";
import { body, electedIn, stamped, stampedAll } from "../../support/events.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import { statusOf, summaryOf } from "./views.js";

afterEach(() => jest.restoreAllMocks());

const after = (...events: RaftEventBody[]) =>
  stampedAll([body("NodeStarted"), ...events]).reduce(reduceMetrics, initialMetrics());

describe("readiness", () => {
  const REASONS = ["outdated", "storageFull", "outvoted", "damaged", "storageStalled", "electionsPaused", "later"];
  const FIELDS = {
    leaderId: [null, "b"],
    isRemoved: [false, true],
    unfitReason: [null, ...REASONS],
    foreignPeers: [null, ["b"]],
    isStorageFull: [false, true],
    isOutdated: [false, true],
  };

  it("follows a node's leader, fitness, removal and history", async () => {
    const combinations = Object.entries(FIELDS).reduce(
      (all, [name, values]) => all.flatMap((each) => values.map((value) => ({ ...each, [name]: value }))),
      [after()],
    );
    for (const fields of combinations) {
      // No field shows this problem, so the member reports it.
      const reported = fields.unfitReason === "damaged" ? [problemOf("databaseDamaged", fields.nodeId)] : [];
      const value = { ...fields, problems: [...problemsOf({ ...fields, problems: [] }), ...reported] };
      const node = {
        metrics: { value },
        internals: { coordination: null },
        read: async () => null,
      } as unknown as OpsNode;
      const isReady = value.leaderId !== null && !value.isRemoved && !value.unfitReason && !value.foreignPeers;
      const obstacle = await new Readiness(node, 1_000).obstacle();
      expect([fields, obstacle]).toEqual([fields, isReady ? null : expect.any(String)]);
    }
  });
});

it("neither status nor the dashboard misses a removed node that was stopped, but still answers", async () => {
  const cluster = await RolloutCluster.started(NOTES);
  await cluster.lead("a");
  const stores = [...cluster.running];
  await cluster.run(cluster.store("a").node.changeMembership({ remove: ["c"] }));
  await cluster.settle();
  await cluster.stop("c");
  const all = stores.map(({ metrics }) => metrics.value);
  expect(summaryOf(all)).toMatchObject({ tone: "good", problems: [] });
  expect(await statusOf(all)).toEqual({ code: 0, text: expect.not.stringContaining("Warning") });
});

describe.each([[null], ["text"], [[null]], [[{ ...problemOf("jobFailing", "a"), nextStep: 7 }]]])(
  "the malformed problems %j",
  (problems) => {
    it("cost status only the answer that has them", async () => {
      const leader = after(...electedIn(1), body("PeerUnreachable", { peer: "c" }));
      const malformed = { ...after(), nodeId: "b", problems } as unknown as RaftMetrics;
      expect(await statusOf([leader, malformed])).toEqual({ code: 1, text: expect.stringContaining("can't reach c") });
    });

    it("are skipped by the dashboard", () => {
      const history = new History();
      history.add("a", stamped(body("NodeStarted"), 1), 1_000);
      history.add("a", { ...stamped(body("ProblemsReported", { code: "jobFailing" }), 2), problems } as never, 1_000);
      expect(history.skipped).toBe(1);
    });
  },
);
