import { BehaviorSubject, firstValueFrom, from, map, type Observable, of, toArray } from "rxjs";
import {
  type Alert,
  type AlertOptions,
  type AlertSource,
  ConfigError,
  initialMetrics,
  toAlerts,
} from "../../../lib/index.js";
import { problemOf } from "../../../lib/events/problems/rules.js";
import { body, stampedAll } from "../../support/events.js";
import { marbles } from "../../support/marbles.js";

const down = problemOf("memberUnreachable", "a", { member: "c" });
const disk = problemOf("diskLow", "c");
const reworded = { ...disk, message: "other words" };

const METRICS = {
  o: { problems: [] },
  p: { problems: [disk] },
  q: { problems: [reworded] },
  d: { problems: [down] },
  b: { problems: [down, problemOf("diskLow", "b")] },
  l: { problems: [problemOf("leaderUnknown", "a")] },
  u: {},
  s: { problems: [], runningState: "stopped" },
  i: { problems: [disk], runningState: "initial" },
  n: { problems: [], members: { c: { connection: "stale" } } },
} satisfies Record<string, AlertSource>;

const ALERTS = {
  F: { status: "firing", problem: disk },
  R: { status: "resolved", problem: disk },
  Q: { status: "resolved", problem: reworded },
  D: { status: "firing", problem: down },
  E: { status: "resolved", problem: down },
  B: { status: "firing", problem: problemOf("diskLow", "b") },
} satisfies Record<string, Alert>;

const QUICK = { fireAfterMs: 4, resolveAfterMs: 6 };

function expectAlerts(input: string, output: string, options: AlertOptions = QUICK): void {
  marbles(({ cold, expectObservable }) => {
    expectObservable(cold<AlertSource>(input, METRICS).pipe(toAlerts(options))).toBe(output, ALERTS);
  });
}

// prettier-ignore
test.each([
  ["a problem fires when it has lasted, and is resolved when it has stayed away",
    "op-------o-------",
    "-----F---------R-"],
  ["a short problem is quiet, also if it comes again later",
    "p--o-----p--o----",
    "-----------------"],
  ["a problem that is there most of the time fires once",
    "p--o-p--o-p--o-p--o-p--o-------",
    "-------F---------------------R-"],
  ["a gap begins the wait for the resolution anew",
    "p-----o----po-------",
    "----F-------------R-"],
  ["new words are no new problem, and the resolution has the last ones",
    "p-----q--o-------",
    "----F----------Q-"],
  ["each code and subject has its own alert",
    "b-------",
    "----(DB)"],
  ["an undefined list resolves nothing",
    "p-----u---------o-------",
    "----F-----------------R-"],
  ["nor does the list of a member that has stopped",
    "p-----s-----------",
    "----F-------------"],
  ["nor that of a watch which hears no member",
    "p-----n-----------",
    "----F-------------"],
  ["a member's problem is resolved only once the member is back",
    "p-----d---------o---------",
    "----F-----D-----------(RE)"],
  ["a member that is still starting can raise an alert",
    "i-----",
    "----F-"],
  ["the end of the metrics ends all waits",
    "p-----o-|",
    "----F---|"],
  ["and their error is passed on",
    "p-#",
    "--#"],
])("%s", (_, input, output) => expectAlerts(input, output));

test("by default, it fires after 30 seconds, and resolves after a minute", () => {
  expectAlerts("p 99999ms o", "30s F 129999ms R", {});
});

test("a problem that is listed for only a second at a time fires after five minutes", () => {
  expectAlerts("p 999ms o 48999ms ".repeat(8), "300s F 110999ms R", {});
});

describe("a problem that returns after one to five minutes", () => {
  const loop = (rounds: number, gapSeconds: number, list = "p") =>
    `${list} 999ms o ${1_000 * gapSeconds - 1}ms `.repeat(rounds);

  test.each([60, 120, 299])(
    "fires in its fifth round, and is resolved after five quiet minutes (gaps of %i s)",
    (gap) => {
      expectAlerts(loop(4, gap), "", {});
      expectAlerts(loop(8, gap), `${4 * (gap + 1)}s F ${1_000 * (3 * (gap + 1) + 301) - 1}ms R`, {});
    },
  );

  test("begins to count anew after a longer gap", () => {
    expectAlerts(loop(3, 100) + loop(1, 301) + loop(4, 100), "", {});
  });

  test("doesn't count the returns after shorter gaps", () => {
    expectAlerts((loop(3, 10) + loop(1, 100)).repeat(4), "", {});
  });

  test("counts the rounds that have fired by themselves", () => {
    const rounds = "30s F 74999ms R 34999ms F 74999ms R 34999ms F 74999ms R 34999ms F 74999ms R 4999ms";
    expectAlerts("p 44999ms o 64999ms ".repeat(7), `${rounds} F 564999ms R`, {});
  });

  test("keeps a longer resolveAfterMs", () => {
    expectAlerts(loop(5, 99), "400s F 600999ms R", { resolveAfterMs: 600_000 });
  });

  test("never fires if it is leaderUnknown", () => expectAlerts(loop(20, 100, "l"), "", {}));
});

test("both of two simultaneous alerts arrive if the subscriber makes the metrics emit", () => {
  const metrics = new BehaviorSubject<AlertSource>(METRICS.o);
  const seen: string[] = [];
  metrics.pipe(toAlerts({ fireAfterMs: 0, resolveAfterMs: 0 })).subscribe(({ status, problem }) => {
    seen.push(`${status} ${problem.code}`);
    metrics.next({ problems: [] });
  });
  metrics.next(METRICS.b);
  expect(seen).toEqual([
    "firing memberUnreachable",
    "firing diskLow",
    "resolved memberUnreachable",
    "resolved diskLow",
  ]);
});

test.each<[string, readonly unknown[]]>([
  ["events", stampedAll([body("NodeStarted")])],
  ["an event that has problems", stampedAll([body("ProblemsReported", { problems: [disk] })])],
  ["metrics that list no problems", [{ nodeId: "a", runningState: "running" }]],
])("%s in place of a member's metrics: the alerts fail, and the error says what to pass", async (_, values) => {
  const alerts = firstValueFrom(from(values as never[]).pipe(toAlerts()));
  await expect(alerts).rejects.toThrow(ConfigError);
  await expect(alerts).rejects.toThrow("node.metrics.pipe(toAlerts())");
});

test("the first metrics of a member and of a watch are accepted", async () => {
  const alerts = of(initialMetrics(), { members: {} }, METRICS.n).pipe(toAlerts(), toArray());
  expect(await firstValueFrom(alerts)).toEqual([]);
});

test("a member's alert says why it can't reach another, without a password", async () => {
  const metrics = of({ problems: [down], unreachable: { c: "no route to amqp://ann:sesame@broker/c" } });
  const { problem } = await firstValueFrom(metrics.pipe(toAlerts({ fireAfterMs: 0 })));
  expect(problem.message).toBe("a can't reach c: no route to amqp://broker/c.");
});

test("after its resolution, a problem must last anew", () => {
  expectAlerts("p 399999ms o 60999ms p 999ms o", "30s F 429999ms R", {});
});

test("without delays, it reports each change at once", () => {
  expectAlerts("op-o-p", "-F-R-F", { fireAfterMs: 0, resolveAfterMs: 0 });
});

test("each subscriber has its own alerts, and leaves no timer behind", () => {
  marbles(({ hot, expectObservable, expectSubscriptions }) => {
    const metrics = hot<AlertSource>("p-p-", METRICS);
    const alerts: Observable<string> = metrics.pipe(
      toAlerts(QUICK),
      map(({ status }) => status[0] ?? ""),
    );
    expectObservable(alerts, "^----!").toBe("----f");
    expectObservable(alerts, "-^---!").toBe("");
    expectSubscriptions(metrics.subscriptions).toBe(["^----!", "-^---!"]);
  });
});

test.each([{ fireAfterMs: -1 }, { resolveAfterMs: "60s" }, { afterMs: 1 }, { group: "yes" }, null])(
  "%j is refused",
  (options) => {
    expect(() => toAlerts(options as never)).toThrow(ConfigError);
  },
);
