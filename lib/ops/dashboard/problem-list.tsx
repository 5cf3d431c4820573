import type { VNode } from "preact";
import type { NodeId, Problem } from "../../index.js";
import { Sentence, ToneSign } from "./badges.js";
import { toneOf } from "./health.js";
import { clock, day, withNames } from "./words.js";

interface ProblemListProps {
  readonly problems: readonly Problem[];
  readonly ids: readonly NodeId[];
  readonly timeMs: number;
}

/** It stands below the slider, which would otherwise move during a drag. */
export function ProblemList({ problems, ids, timeMs }: ProblemListProps): VNode | null {
  if (problems.length === 0) return null;
  const since = (time: number): string => (day(time) === day(timeMs) ? clock(time) : `${day(time)} ${clock(time)}`);
  return (
    <section class="panel problem-list" aria-label="Problems">
      <h2>Problems</h2>
      <ul>
        {problems.map((problem) => (
          <li key={`${problem.code} ${problem.subject}`}>
            <ToneSign tone={toneOf(problem)} />
            <div>
              <p>
                <b>
                  <Sentence text={withNames(problem.message, ids)} />
                </b>{" "}
                <span class="muted">
                  {problem.code}
                  {problem.sinceTime > 0 && `, since ${since(problem.sinceTime)}`}
                </span>
              </p>
              {/* The split leaves backticks alone that stand inside a quoted name. */}
              <p>
                {problem.nextStep
                  .split(/`((?:'[^']*'|[^`'])+)`/)
                  .map((part, i) => (i % 2 === 0 ? part : <code>{part}</code>))}
              </p>
            </div>
          </li>
        ))}
      </ul>
    </section>
  );
}
