import { asyncScheduler, map, merge, timer } from "rxjs";
import { type Problem, toAlerts } from "../../../lib/index.js";
import { type ProblemCode, problemOf } from "../../../lib/events/problems/rules.js";
import { marbles } from "../../support/marbles.js";

function problemNamed(name: string): Problem {
  const [code = "", subject = ""] = name.split(" ");
  if (code === "ofLaterRelease") return { ...problemOf("diskLow", subject), code };
  return problemOf(code as ProblemCode, subject, { member: subject, pipe: subject });
}

/** Takes the list from each second on. Each alert is a line with its second, its key, and all that it names. */
function alertsOf(lists: Record<number, string>): string[] {
  const lines: string[] = [];
  marbles(() => {
    const metrics = Object.entries({ ...lists, 10_000: Object.values(lists).at(-1) ?? "" }).map(([second, names]) =>
      timer(1_000 * Number(second)).pipe(
        map(() => ({ problems: names.split(", ").filter(Boolean).map(problemNamed) })),
      ),
    );
    merge(...metrics)
      .pipe(toAlerts({ group: true }))
      .subscribe(({ status, key, severity, related, isRecurring }) => {
        const names = [key, ...related.map(({ code, subject }) => `${code} ${subject}`)].join(", ");
        const text = status === "firing" ? `${severity}${isRecurring ? " loop" : ""}: ${names}` : `resolved: ${key}`;
        lines.push(`${asyncScheduler.now() / 1_000} ${text}`);
      });
  });
  return lines;
}

test.each<[string, Record<number, string>, string[]]>([
  [
    "a group fires with its first problem, names the cause first, and has the worst severity",
    { 0: "callsFailing a", 20: "noLeader a, callsFailing a, diskStalled a", 100: "" },
    ["30 critical: diskStalled a, noLeader a, callsFailing a", "160 resolved: diskStalled a"],
  ],
  [
    "a later effect stays quiet behind a cause with its subject, and only there",
    { 0: "diskStalled a", 50: "diskStalled a, callsFailing a", 100: "diskStalled a, callsFailing a, callsFailing b" },
    ["30 warning: diskStalled a", "130 warning: callsFailing b"],
  ],
  [
    "another cause fires again",
    { 0: "diskFull a", 50: "diskFull a, applyStalled a", 100: "diskFull a, memberUnreachable a" },
    ["30 critical: diskFull a", "80 warning: applyStalled a", "130 warning: memberUnreachable a"],
  ],
  [
    "also on a member that has failed, which only explains that it is unreachable",
    { 0: "nodeFailed a", 50: "nodeFailed a, memberUnreachable a", 100: "nodeFailed a, diskStalled a" },
    ["30 critical: nodeFailed a", "130 warning: diskStalled a"],
  ],
  [
    "so does a cause that comes after its effect",
    { 0: "callsFailing a", 50: "callsFailing a, applyStalled a" },
    ["30 warning: callsFailing a", "80 warning: applyStalled a"],
  ],
  [
    "and a rise to critical",
    { 0: "diskStalled a", 50: "diskStalled a, noLeader a" },
    ["30 warning: diskStalled a", "80 critical: noLeader a"],
  ],
  [
    "and a problem that outlasts its cause, after the resolution",
    {
      0: "diskStalled a, overloaded b",
      50: "diskStalled a, overloaded b, callsFailing a",
      100: "overloaded b, callsFailing a",
      200: "",
    },
    [
      "30 warning: diskStalled a, overloaded b",
      "160 resolved: diskStalled a",
      "160 warning: overloaded b, callsFailing a",
      "260 resolved: overloaded b",
    ],
  ],
  [
    "also if that cause was not the first",
    {
      0: "diskStalled a, diskStalled b",
      50: "diskStalled a, diskStalled b, callsFailing b",
      100: "diskStalled a, callsFailing b",
    },
    ["30 warning: diskStalled a, diskStalled b", "160 warning: callsFailing b"],
  ],
  [
    "a cause that was only brief is resolved too",
    { 0: "callsFailing a", 29: "callsFailing a, diskStalled a", 31: "callsFailing a" },
    ["30 warning: diskStalled a, callsFailing a", "91 resolved: diskStalled a", "91 warning: callsFailing a"],
  ],
  [
    "a restart is not taken for the cause of a problem that it can't cause",
    { 0: "certificateExpiring a", 25: "certificateExpiring a, memberUnreachable b", 35: "certificateExpiring a" },
    ["30 warning: certificateExpiring a, memberUnreachable b"],
  ],
  [
    "a named problem that ends, and begins again later, is news",
    { 0: "diskFull a, memberUnreachable b", 40: "diskFull a", 200: "diskFull a, memberUnreachable b" },
    ["30 critical: diskFull a, memberUnreachable b", "230 warning: memberUnreachable b"],
  ],
  [
    "a problem that fails no call hides nothing",
    { 0: "portExposed a", 50: "portExposed a, callsFailing a" },
    ["30 warning: portExposed a", "80 warning: callsFailing a"],
  ],
  [
    "and is not taken for the cause",
    { 0: "portExposed a, noLeader a", 50: "portExposed a" },
    ["30 critical: noLeader a, portExposed a", "110 resolved: noLeader a", "110 warning: portExposed a"],
  ],
  [
    "nor does a pipe hide a member of the same name",
    { 0: "pipeStuck a", 50: "pipeStuck a, pipeBehind a", 100: "pipeStuck a, pipeBehind a, callsFailing a" },
    ["30 warning: pipeStuck a", "130 warning: callsFailing a"],
  ],
  [
    "an unknown code counts as a cause",
    { 0: "callsFailing a, ofLaterRelease b", 50: "callsFailing a, ofLaterRelease b, ofLaterRelease a" },
    ["30 warning: ofLaterRelease b, callsFailing a", "80 warning: ofLaterRelease a"],
  ],
  [
    "an outage leads if its members are down, although it is listed later, and one that stays down fires again",
    {
      0: "memberUnreachable b, memberUnreachable a",
      10: "memberUnreachable b, memberUnreachable a, clusterUnavailable",
      100: "memberUnreachable b",
    },
    [
      "30 critical: clusterUnavailable cluster, memberUnreachable a, memberUnreachable b",
      "160 resolved: clusterUnavailable cluster",
      "160 warning: memberUnreachable b",
    ],
  ],
  [
    "a short outage doesn't take over the alert of a member that stays down",
    { 0: "memberUnreachable c", 29: "memberUnreachable c, clusterUnavailable", 31: "memberUnreachable c" },
    ["30 warning: memberUnreachable c"],
  ],
  [
    "but if it lasts, it gets its own",
    { 0: "memberUnreachable c", 29: "memberUnreachable c, clusterUnavailable" },
    ["30 warning: memberUnreachable c", "59 critical: clusterUnavailable cluster"],
  ],
  [
    "also if they fail one after the other",
    { 0: "nodeFailed a", 50: "nodeFailed a, nodeFailed b, clusterUnavailable" },
    ["30 critical: nodeFailed a", "80 critical: clusterUnavailable cluster, nodeFailed b"],
  ],
  [
    "an outage stays quiet behind a critical cause of any subject",
    { 0: "noLeader a", 50: "noLeader a, clusterUnavailable" },
    ["30 critical: noLeader a"],
  ],
  [
    "but a new fault names it",
    { 0: "noLeader a", 50: "noLeader a, applyStalled b, clusterUnavailable" },
    ["30 critical: noLeader a", "80 critical: applyStalled b, clusterUnavailable cluster"],
  ],
  [
    "and an older critical group doesn't hide it",
    { 0: "statesDiffer", 50: "statesDiffer, applyStalled b", 100: "statesDiffer, applyStalled b, clusterUnavailable" },
    ["30 critical: statesDiffer cluster", "80 warning: applyStalled b", "130 critical: clusterUnavailable cluster"],
  ],
])("%s", (_, lists, lines) => expect(alertsOf(lists)).toEqual(lines));

test("a slow crash loop of all members is one critical alert, although its problems begin one after the other", () => {
  const down = (ids: string) => [...ids].map((id) => `memberUnreachable ${id}`).join(", ");
  const round = (at: number) => ({
    [at]: down("a"),
    [at + 1]: down("ab"),
    [at + 10]: `${down("ab")}, clusterUnavailable`,
    [at + 25]: "",
  });
  const lists = Object.assign({}, ...Array.from({ length: 8 }, (_, each) => round(90 * each))) as Record<
    number,
    string
  >;
  expect(alertsOf(lists)).toEqual([
    "360 critical loop: memberUnreachable a, memberUnreachable b, clusterUnavailable cluster",
    "955 resolved: memberUnreachable a",
  ]);
});

test.each([120, 1_000])("a crash loop from second %i on fires, although an open alert has named its member", (from) => {
  const rounds = Array.from({ length: 6 }, (_, each) => from + 100 * each).flatMap((at) => [
    [at, "diskFull a, memberUnreachable b"] as const,
    [at + 5, "diskFull a"] as const,
  ]);
  const lines = alertsOf({ 0: "diskFull a, memberUnreachable b", 35: "diskFull a", ...Object.fromEntries(rounds) });
  expect(lines[1]).toMatch(/ warning loop: memberUnreachable b$/);
});
