import type { ComponentChildren, VNode } from "preact";
import { useMemo } from "preact/hooks";
import { printable } from "../../base/printable.js";
import { count } from "../../events/words.js";
import { causeOf, timeOf, type TransitionSummary } from "../../remote/watch/inspection.js";
import { actionOf, changedBy, type Line, linesOf } from "./transition-text.js";
import { day, exactClock } from "./words.js";

/** How much of a line precedes its match in a closed row. */
const LEAD_CHARACTERS = 24;

interface RowProps {
  readonly transition: TransitionSummary;
  /** The words of the filter. */
  readonly patterns: readonly RegExp[];
  readonly isOpen: boolean;
  readonly onToggle: () => void;
}

/** One action in the list. Users' text is in `bdi` elements, so that it can't reorder its neighbours. */
export function TransitionRow({ transition, patterns, isOpen, onToggle }: RowProps): VNode {
  // The page redraws five times a second.
  const cells = useMemo(() => cellsOf(transition, patterns), [transition, patterns]);
  const toggle = (event: Event): void => {
    event.preventDefault();
    onToggle();
  };
  return (
    <li>
      <details open={isOpen}>
        <summary class="cells" onClick={toggle}>
          {cells}
        </summary>
        {isOpen && (
          <div class="code lines">
            {allLinesOf(transition).map((line) => (
              <p>
                {line.map(({ text, kind }) => (
                  <bdi class={kind}>{marked(text, patterns)}</bdi>
                ))}
              </p>
            ))}
          </div>
        )}
      </details>
    </li>
  );
}

function cellsOf(transition: TransitionSummary, patterns: readonly RegExp[]): VNode {
  const { index, refusal } = transition;
  const [cause, action] = [causeOf(transition), actionOf(transition)];
  const outcome = refusal === undefined ? changedBy(transition) : `Refused: ${refusal}`;
  const unseen = patterns.filter((pattern) => [cause, action, outcome].join("\n").search(pattern) < 0);
  const hit = unseen.length === 0 ? null : firstHit(linesOf(transition), unseen);
  const cell = (name: string, text: string): VNode => (
    <bdi class={name} title={printable(text)}>
      {marked(text, patterns)}
    </bdi>
  );
  return (
    <>
      <Time transition={transition} />
      <span class="muted">{count(index)}</span>
      {cause === "" ? (
        <span class="who muted" title="The log has no user for this action.">
          no user
        </span>
      ) : (
        cell("who", cause)
      )}
      {cell("code", action)}
      {cell(refusal === undefined ? "code muted" : "refused", outcome)}
      {hit !== null && cell("hit code muted", hit)}
    </>
  );
}

function Time({ transition }: { transition: TransitionSummary }): VNode {
  const timeMs = timeOf(transition);
  if (timeMs === null)
    return (
      <span class="muted" title="The log has no time for it, and this member may have applied it much later.">
        time unknown
      </span>
    );
  return (
    <time title={transition.now === undefined ? "When this member applied it" : "The cluster's time"}>
      <span class="muted">{day(timeMs)}</span> {exactClock(timeMs)}
    </time>
  );
}

function allLinesOf(transition: TransitionSummary): Line[] {
  const { refusal, value } = transition;
  const result = value === undefined ? "" : `Result: ${value}`;
  const head = [actionOf(transition), refusal === undefined ? result : `Refused: ${refusal}`];
  return [...head.filter(Boolean).map((text) => [{ text }]), ...linesOf(transition)];
}

/** Shows why the filter has kept a row whose cells lack a word. */
function firstHit(lines: readonly Line[], patterns: readonly RegExp[]): string | null {
  for (const line of lines) {
    const text = line.map((piece) => piece.text).join("");
    const at = patterns.map((pattern) => text.search(pattern)).find((place) => place >= 0);
    if (at !== undefined) return at > 1.5 * LEAD_CHARACTERS ? `…${text.slice(at - LEAD_CHARACTERS)}` : text;
  }
  return null;
}

function marked(text: string, patterns: readonly RegExp[]): ComponentChildren {
  if (patterns.length === 0) return printable(text);
  const anyWord = new RegExp(`(${patterns.map(({ source }) => source).join("|")})`, "i");
  return text.split(anyWord).map((part, i) => (i % 2 === 0 ? printable(part) : <mark>{printable(part)}</mark>));
}
