import { APPLICATION_PROBLEMS } from "../../../lib/events/problems/application-rules.js";
import { CLUSTER_PROBLEMS } from "../../../lib/events/problems/cluster-rules.js";
import { DISK_PROBLEMS } from "../../../lib/events/problems/disk-rules.js";
import { PIPE_PROBLEMS } from "../../../lib/events/problems/pipe-rules.js";
import type { Rule } from "../../../lib/events/problems/rule.js";
import { STATE_PROBLEMS } from "../../../lib/events/problems/state-rules.js";
import { duration } from "../../../lib/events/words.js";

export const PROBLEM_REFERENCE = "docs/reference/problems.md";

const GROUPS: Record<string, Record<string, Rule>> = {
  "Members and leaders": CLUSTER_PROBLEMS,
  Disks: DISK_PROBLEMS,
  "States and versions": STATE_PROBLEMS,
  Pipes: PIPE_PROBLEMS,
  "Timers, jobs and limits": APPLICATION_PROBLEMS,
};

/** The text of the page that lists every code, from the table of problems. */
export function problemReference(): string {
  const paragraphs = [
    "<!-- `npm run docs:events` writes this page from lib/events/problems. Make your changes there. -->",
    "# Problems",
    "These are the codes of `metrics.value.problems`, `rxraft status`, the dashboard and the gauge `rxraft_problems`. [Monitoring](../operations/monitoring.md#alert-on-problems) shows how to alert on them.",
    "Unless its section says otherwise, a problem ends when its cause does, and its `subject` is the `<member>`, `<pipe>`, `<job>` or `<change>` in its message, or else the node that lists it.",
    ...Object.entries(GROUPS).flatMap(([heading, rules]) => [
      `## ${heading}`,
      ...Object.entries(rules).flatMap(sectionOf),
    ]),
  ];
  return `${paragraphs.join("\n\n")}\n`;
}

function sectionOf([code, rule]: [string, Rule]): string[] {
  const { severity, subject, message, nextStep, about, afterMs, lastsMs } = rule;
  const isSubjectImplied = subject === "node" || message.includes(`<${subject}>`);
  const facts = [
    !isSubjectImplied && `Subject: ${subject === "cluster" ? "`cluster`" : `the ${subject}`}.`,
    afterMs !== undefined && `The problem is listed after ${duration(afterMs)}.`,
    lastsMs !== undefined && `The problem ends ${duration(lastsMs)} after it has last occurred.`,
  ].filter((fact) => fact !== false);
  return [
    `### ${code}`,
    `**${severity === "critical" ? "Critical" : "Warning"}:** ${withPlaceholders(message)}`,
    ...(about === undefined ? [] : [about]),
    `**Next step:** ${withPlaceholders(nextStep)}`,
    ...(facts.length === 0 ? [] : [facts.join(" ")]),
  ];
}

/** Outside of code, Markdown would take `<node>` for HTML. */
function withPlaceholders(text: string): string {
  return text.replace(/`[^`]*`|<\w+>/g, (part) => (part.startsWith("`") ? part : `\`${part}\``));
}
