/** Words `memberUnreachable` with all that is known. A member's own list has no reason, because it quotes no error. */
import { printable } from "../../base/printable.js";
import { type NodeId, ofNode } from "../../core/entry.js";
import type { Problem } from "../../core/problem.js";
import type { RaftMetrics } from "../metrics.js";
import { problemOf } from "./rules.js";

const MAX_REASON_CHARACTERS = 400;
/** The metrics have a reason only as text, often that of OpenSSL. Whole words keep a host such as `tls-1` out. */
export const FAILED_HANDSHAKE = /(^|[ :])(secret|certificates?|TLS|SSL)([ ,;:]|$)/;

/** Why a member could not be asked. */
export interface Silence {
  readonly reason: string;
  /** True if a restart can't help, as when the member refuses the token. */
  readonly isMisconfigured?: boolean;
  /** True if the member has answered, but with the metrics of a release that is not supported. */
  readonly isEarlierRelease?: boolean;
}

export function missing(member: NodeId, message: string): Problem {
  return { ...problemOf("memberUnreachable", member, { member }), message };
}

export function unanswered(id: NodeId, silence?: Silence): Problem {
  const message = because(`${id} can't be asked over HTTP`, silence?.reason);
  return { ...missing(id, message), nextStep: stepAfter(id, silence) };
}

function stepAfter(id: NodeId, silence: Silence | undefined): string {
  if (silence?.isEarlierRelease) return `Start ${id} with this release of rxraft.`;
  if (silence?.isMisconfigured) return `Remove that cause. ${id} itself may well be healthy.`;
  return `Restart ${id} if it is down or hangs. Otherwise check its HTTP address and the network.`;
}

/** Takes the metrics of the member that has listed the problem. */
export function withReason(problem: Problem, metrics: object): Problem {
  const { unreachable } = metrics as Partial<RaftMetrics>;
  const reason = problem.code === "memberUnreachable" ? ofNode(unreachable, problem.subject) : undefined;
  return typeof reason !== "string" ? problem : { ...problem, message: because(problem.message, reason) };
}

/**
 * Nobody needs to start a member that answers, so the step is then about its link to `reporter`, which has listed the
 * problem. `own` is that member's answer: after its restart, only it knows why the link fails.
 */
export function withRightStep(problem: Problem, reporter: RaftMetrics, own?: RaftMetrics, silence?: Silence): Problem {
  const { code, subject: id } = problem;
  if (code !== "memberUnreachable") return problem;
  const ownReason = ofNode(own?.unreachable, reporter.nodeId);
  const ends = `${reporter.nodeId} and ${id}`;
  const step = [ownReason, ofNode(reporter.unreachable, id)].some((reason) => FAILED_HANDSHAKE.test(reason ?? ""))
    ? `Check the secrets or certificates of ${ends}.`
    : `Check the network between ${ends}, and the Raft address of ${id}.`;
  if (ownReason !== undefined)
    return { ...problem, nextStep: `${because(`${id} runs, but can't reach ${reporter.nodeId}`, ownReason)} ${step}` };
  // A watcher keeps the last answer of a paused member for some seconds.
  if (own !== undefined) return { ...problem, nextStep: `Check that ${id} is not paused. ${step}` };
  if (silence === undefined) return problem;
  const asked = unanswered(id, silence);
  const nextStep = silence.isMisconfigured ? `Check that ${id} runs. ${step}` : asked.nextStep;
  return { ...problem, message: problem.message.replace(/\.$/, "; ") + asked.message, nextStep };
}

/** A URL in the reason loses its user and password. */
function because(sentence: string, reason = ""): string {
  const safe = reason.replace(/\/\/[^/\s]*@/g, "//").slice(0, MAX_REASON_CHARACTERS);
  return printable(`${sentence.replace(/\.$/, "")}${safe && ": "}${safe.replace(/\.$/, "")}.`);
}
