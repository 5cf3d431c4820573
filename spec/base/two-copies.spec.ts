import { Registry } from "prom-client";
import { firstValueFrom, of } from "rxjs";
import { attachInternals, ownInternalsOf } from "../../lib/events/internals.js";
import { msgpackCodec, openSession, replicatedMachine, whileLeader, withSessions } from "../../lib/index.js";
import { requireCoordinationService } from "../../lib/store/coordination/coordination-service.js";
import { onSchedule } from "../../lib/store/jobs/on-schedule.js";
import { traceProposals } from "../../lib/ops/telemetry/opentelemetry.js";
import { registerMetrics } from "../../lib/ops/telemetry/prometheus.js";
import { openTestNodes, openTestStores } from "../../lib/testing/index.js";
import * as errors from "../../lib/base/errors.js";
import { defined } from "../support/defined.js";
import { StoreCluster } from "../support/store-cluster.js";

/** Loads a module of the library anew, as a second bundle would. */
function copyOf(path: string): unknown {
  let copy: unknown;
  jest.isolateModules(() => (copy = jest.requireActual(`../../lib/${path}.js`)));
  return copy;
}

describe("errors of another copy of the package", () => {
  const other = copyOf("base/errors") as typeof errors;
  type ErrorClass = new (...args: unknown[]) => Error;
  const classesOf = (copy: typeof errors) =>
    Object.entries(copy).filter(([name]) => name.endsWith("Error")) as [string, ErrorClass][];

  test.each(classesOf(other))("a %s is an instance of its class and of RaftError, and of no other", (name, type) => {
    const error = new type([], []);
    const matches = classesOf(errors).filter(([, own]) => error instanceof own);
    expect(type).not.toBe(errors[name as keyof typeof errors]);
    expect(new Set(matches.map(([each]) => each))).toEqual(new Set(["RaftError", name]));
  });

  test("an application's subclass matches only its own instances, and these match the base classes", () => {
    class SlowError extends other.TimeoutError {}
    const slow = new SlowError("call", 1);
    expect([SlowError, errors.TimeoutError, errors.RaftError].map((type) => slow instanceof type)).not.toContain(false);
    expect(new other.TimeoutError("call", 1) instanceof SlowError).toBe(false);
  });

  test("a value that only looks like an error is no instance", () => {
    const values: unknown[] = [null, undefined, "RAFT_TIMEOUT", new Error(), { ...new errors.TimeoutError("call", 1) }];
    expect(values.filter((value) => value instanceof errors.RaftError)).toEqual([]);
  });
});

describe("a node of another copy of the package", () => {
  const openCluster = () => openTestStores({ ids: ["a", "b"], reducer: (state: null) => state, initial: null });
  let cluster: Awaited<ReturnType<typeof openCluster>>;
  beforeAll(async () => (cluster = await openCluster()));
  afterAll(() => cluster.close());

  test("answers a read without a query, as the readiness check makes it", async () => {
    const { NO_QUERY } = copyOf("node/engine/calls/reads") as { NO_QUERY: never };
    await expect((await cluster.leader()).node.read(NO_QUERY)).resolves.toBeUndefined();
  });

  test("shares a Prometheus registry", async () => {
    const registry = new Registry();
    const other = copyOf("ops/telemetry/prometheus") as { registerMetrics: typeof registerMetrics };
    registerMetrics(cluster.member("a").node, { registry });
    other.registerMetrics(cluster.member("b").node, { registry });
    expect(await registry.getSingleMetricAsString("rxraft_running")).toMatch(/node_id="a".*node_id="b"/s);
  });

  test("refuses a second schedule of the same name", async () => {
    const other = copyOf("store/jobs/on-schedule") as { onSchedule: typeof onSchedule };
    const job = onSchedule(cluster.member("a"), "0 3 * * *", () => undefined);
    expect(() => other.onSchedule(cluster.member("a"), "0 3 * * *", () => undefined)).toThrow("no other schedule");
    await job.stop();
  });

  test("is not traced twice", () => {
    const { node } = cluster.member("a");
    const other = copyOf("ops/telemetry/opentelemetry") as { traceProposals: typeof traceProposals };
    traceProposals(node);
    expect(() => other.traceProposals(node)).toThrow("not traced yet");
  });
});

describe("a node of an older copy of the package", () => {
  test("serves a session and a job, although it has only the first internals", async () => {
    const cluster = await openTestNodes({
      ids: ["a"],
      stateMachine: () =>
        withSessions(
          replicatedMachine((sum: number, by: number) => sum + by, 0),
          { resultCodec: msgpackCodec() },
        ),
    });
    const node = await cluster.leader();
    const { clock, lease, failures, hasSessions, restart } = ownInternalsOf(node);
    const metrics = Object.create(node.metrics) as typeof node.metrics;
    attachInternals(metrics, { clock, lease, failures, hasSessions, restart } as never);
    const { id, events, serverMetrics } = node;
    const older = { id, events, metrics, serverMetrics, propose: node.propose.bind(node) };

    const session = await openSession(older, { clock });
    await session.propose(5);
    expect(await node.read(undefined)).toBe(5);
    expect(await firstValueFrom(whileLeader(older, ({ term }) => of(term)))).toBe(node.metrics.value.term);
    await cluster.close();
  });

  test("takes the actions of clients, although it can't tell which are settled", async () => {
    const cluster = await StoreCluster.started();
    const { results } = requireCoordinationService(cluster.member("a").store.metrics);
    Object.assign(defined(results), { isSettled: undefined });
    const { store } = await cluster.connect({ members: ["a"] });
    expect(await cluster.run(store.dispatch("word"))).toMatchObject({ value: 1 });
  });
});
