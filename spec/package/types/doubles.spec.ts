import { expectTypeOf } from "expect-type";
import type { ObservableValue, RaftMetrics, RaftNode } from "../../../lib/index.js";
import type { opsHandler } from "../../../lib/ops/http/index.js";
import type { recordMetrics, traceProposals } from "../../../lib/ops/telemetry/opentelemetry.js";
import type { registerMetrics } from "../../../lib/ops/telemetry/prometheus.js";

/** A test's double with just these members. Don't add a name: that would break the programs that have such a double. */
type Double<K extends keyof RaftNode<string, number>> = Pick<RaftNode<string, number>, K | "id" | "events"> & {
  readonly metrics: ObservableValue<RaftMetrics>;
};

// The compiler is the test.
describe("a double of a node needs no member that was added later", () => {
  test("for opsHandler", () => {
    type Streams = "serverMetrics" | "dataMetrics" | "replicationMetrics" | "stalenessMs";
    type Life = "start" | "stop" | typeof Symbol.asyncDispose | "read" | "changeMembership";
    type Elections = "transferLeadership" | "stepDown" | "campaign" | "pauseElections" | "resumeElections";
    type Snapshots = "takeSnapshot" | "exportSnapshot" | "compactLog";
    expectTypeOf<Double<Streams | Life | Elections | Snapshots>>().toExtend<Parameters<typeof opsHandler>[0]>();
  });

  test("for metrics and traces", () => {
    expectTypeOf<Double<never>>().toExtend<Parameters<typeof registerMetrics>[0]>();
    expectTypeOf<Double<never>>().toExtend<Parameters<typeof recordMetrics>[0]>();
    expectTypeOf<Double<"propose">>().toExtend<Parameters<typeof traceProposals<string, number>>[0]>();
  });
});
