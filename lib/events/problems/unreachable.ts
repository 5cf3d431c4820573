/** Words `memberUnreachable` with all that is known. A member's own list has no reason, because it quotes no error. */
import { printable } from "../../base/printable.js";
import { type NodeId, ofNode } from "../../core/entry.js";
import type { Problem } from "../../core/problem.js";
import type { RaftMetrics } from "../metrics.js";
import { hasEnded } from "./fold.js";
import { problemOf } from "./rules.js";

const MAX_REASON_CHARACTERS = 400;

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

/** Nobody needs to start a member that answers. After its restart, only it knows why its connections fail. */
export function withRightStep(problem: Problem, answers: readonly RaftMetrics[], silence?: Silence): Problem {
  const { code, subject: id } = problem;
  if (code !== "memberUnreachable") return problem;
  const step = `Check the secret or certificate of ${id}, its Raft address and the network.`;
  const own = answers.find((each) => each.nodeId === id && !hasEnded(each));
  if (own !== undefined) {
    const [peer, reason] = Object.entries(own.unreachable)[0] ?? [];
    return {
      ...problem,
      nextStep: `${because(peer ? `${id} runs, but can't reach ${peer}` : `${id} runs`, reason)} ${step}`,
    };
  }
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
