import type { VNode } from "preact";
import type { Status, Tone } from "./cluster.js";
import { partsOf } from "./words.js";

export const STATUS_LABELS: Readonly<Record<Status, string>> = {
  leader: "★ Leader",
  follower: "● Follower",
  candidate: "▲ Candidate",
  learner: "◇ Learner",
  waiting: "○ Waiting",
  removed: "− Removed",
  outOfTouch: "⊘ Out of touch",
  down: "✕ Down",
  unknown: "? Not visible",
};

const TONES: Readonly<Record<Tone | "debug", readonly [sign: string, name: string]>> = {
  debug: ["·", "routine"],
  info: ["i", "change"],
  good: ["✓", "good"],
  warn: ["!", "warning"],
  error: ["✕", "error"],
};

export function ToneSign({ tone }: { tone: Tone | "debug" }): VNode {
  const [sign, name] = TONES[tone];
  return <span class="sign" data-tone={tone} data-sign={sign} role="img" aria-label={name} />;
}

/** Renders a text, and highlights the node ids that were marked with `named()`. */
export function Sentence({ text }: { text: string }): VNode {
  return (
    <span class="sentence">{partsOf(text).map((part, i) => (i % 2 === 0 ? part : <bdi class="id">{part}</bdi>))}</span>
  );
}
