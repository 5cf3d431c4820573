/** The one table that says what is a problem. The metrics, `/readyz`, timeouts, `rxraft status` and the dashboard read it. */
import { printable } from "../../base/printable.js";
import type { NodeId } from "../../core/entry.js";
import type { Problem } from "../../core/problem.js";
import { APPLICATION_PROBLEMS } from "./application-rules.js";
import { CLUSTER_PROBLEMS } from "./cluster-rules.js";
import { DISK_PROBLEMS } from "./disk-rules.js";
import { PIPE_PROBLEMS } from "./pipe-rules.js";
import type { Finding, Rule } from "./rule.js";
import { STATE_PROBLEMS } from "./state-rules.js";

const TABLE = /* @__PURE__ */ (() => ({
  ...DISK_PROBLEMS,
  ...STATE_PROBLEMS,
  ...CLUSTER_PROBLEMS,
  ...PIPE_PROBLEMS,
  ...APPLICATION_PROBLEMS,
}))();

export type ProblemCode = keyof typeof TABLE;

export const RULES: Readonly<Record<ProblemCode, Rule>> = TABLE;
/** Causes come before their effects. */
export const CODES = /* @__PURE__ */ Object.keys(TABLE) as readonly ProblemCode[];

/** These two bound the list. */
export const MAX_SUBJECTS = 16;
const MAX_VALUE_CHARACTERS = 600;

/** Undefined for a code of a later release. */
export function ruleOf({ code }: Pick<Problem, "code">): Rule | undefined {
  return Object.hasOwn(RULES, code) ? RULES[code as ProblemCode] : undefined;
}

/** A code of a later release counts as a cause. */
export function causeRankOf(problem: Problem): number | undefined {
  const rule = ruleOf(problem);
  const isCause = rule?.severity !== "warning" || (rule.blocksCalls ?? rule.stopsCalls ?? rule.costsVote ?? false);
  return rule?.causeRank ?? (isCause ? 1 : undefined);
}

/** True if the problem's subject answers no calls. */
export function stopsCalls(problem: Problem): boolean {
  return ruleOf(problem)?.stopsCalls === true && problem.isPartial !== true;
}

/** A finding with an `exception` makes the problem partial. */
export function problemOf(code: ProblemCode, node: NodeId, finding: Finding = {}, sinceTime = 0): Problem {
  const { severity, subject, message, nextStep } = RULES[code];
  const values: Finding = { node, cluster: "cluster", ...finding };
  const valueOf = (name: string): string => (values[name] ?? `<${name}>`).slice(0, MAX_VALUE_CHARACTERS);
  const filled = (text: string): string => printable(text.replace(/<(\w+)>/g, (_, name: string) => valueOf(name)));
  return Object.freeze({
    code,
    severity,
    subject: valueOf(subject),
    sinceTime,
    message: filled(message),
    nextStep: filled(nextStep),
    ...(values["exception"] && { isPartial: true }),
  });
}

/** Both sentences without the last full stop, for an error or a warning. */
export function describeProblem({ message, nextStep }: Problem): string {
  return `${message} ${nextStep.replace(/\.$/, "")}`;
}

/** Sorts critical problems first, and then in the order of the table. */
export function byUrgency(a: Problem, b: Problem): number {
  return rankOf(a) - rankOf(b) || Number(a.subject > b.subject) - Number(a.subject < b.subject);
}

function rankOf({ code, severity }: Problem): number {
  return CODES.indexOf(code as ProblemCode) + (severity === "critical" ? 0 : CODES.length + 1);
}
