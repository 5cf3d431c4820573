import { CODES, RULES } from "../../../lib/events/problems/rules.js";
import { withReason } from "../../../lib/events/problems/unreachable.js";
import { defined } from "../../support/defined.js";
import { APPLICATION_CASES } from "./application-cases.js";
import type { Cases, Member } from "./case.js";
import { CLUSTER_CASES } from "./cluster-cases.js";
import { DISK_CASES } from "./disk-cases.js";
import { PIPE_CASES } from "./pipe-cases.js";
import { STATE_CASES } from "./state-cases.js";
import { gaugeOf, statusOf, summaryOf } from "./views.js";

/** No member lists `clusterUnavailable`, so it has a file of its own. */
const CASES: Cases<Omit<typeof RULES, "clusterUnavailable">> = {
  ...DISK_CASES,
  ...STATE_CASES,
  ...CLUSTER_CASES,
  ...PIPE_CASES,
  ...APPLICATION_CASES,
};

afterEach(() => jest.restoreAllMocks());

const metricsOf = (members: readonly Member[]) =>
  members.map((each) => ("metrics" in each ? each.metrics.value : each));

describe.each(CODES.filter((code) => code !== "clusterUnavailable"))("%s", (code) => {
  test("shows in the metrics, the gauge, status and the headline, and its next step ends it", async () => {
    const steps: string[] = [];
    await CASES[code]({
      async sees(members, subject, headline = RULES[code].title.replace("A member", `Node ${subject}`)) {
        const all = metricsOf(members);
        const listed = all.flatMap(({ problems }) => defined(problems));
        expect(listed).toContainEqual(expect.objectContaining({ code, subject, severity: RULES[code].severity }));
        expect(gaugeOf(all, code)).toBe(listed.filter((each) => each.code === code).length);

        const summary = summaryOf(all);
        expect(summary.headline).toContain(headline);
        const problem = defined(summary.problems.find((each) => each.code === code && each.subject === subject));
        expect(all.flatMap((own) => defined(own.problems).map((each) => withReason(each, own)))).toContainEqual(
          problem,
        );
        expect(problem.sinceTime).toBeGreaterThan(0);
        expect(problem.message).not.toMatch(/<\w+>/);

        const status = await statusOf(all);
        expect(status.code).toBe(1);
        expect(status.text).toContain(`${problem.message} (${code}, since `);
        expect(status.text).toContain(problem.nextStep);
        steps.push("problem");
        return problem;
      },
      async seesHealth(members) {
        const all = metricsOf(members);
        expect(all.flatMap(({ problems }) => problems)).toEqual([]);
        expect(gaugeOf(all, code)).toBe(0);
        expect(summaryOf(all)).toMatchObject({ tone: "good", problems: [] });
        expect(await statusOf(all)).toEqual({ code: 0, text: expect.not.stringMatching(/Warning:|Critical:/) });
        steps.push("health");
      },
    });
    expect(steps.slice(-2)).toEqual(["problem", "health"]);
  });
});
