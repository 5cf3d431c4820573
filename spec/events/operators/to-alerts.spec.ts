import { map, type Observable } from "rxjs";
import { type Alert, type AlertOptions, type AlertSource, ConfigError, toAlerts } from "../../../lib/index.js";
import { problemOf } from "../../../lib/events/problems/rules.js";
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

test("a problem that is listed for only a second at a time fires after five minutes, unless it pauses for a minute", () => {
  expectAlerts("p 999ms o 48999ms ".repeat(8), "300s F 110999ms R", {});
  expectAlerts("p 999ms o 59999ms ".repeat(8), "", {});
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

test.each([{ fireAfterMs: -1 }, { resolveAfterMs: "60s" }, { afterMs: 1 }, null])("%j is refused", (options) => {
  expect(() => toAlerts(options as never)).toThrow(ConfigError);
});
