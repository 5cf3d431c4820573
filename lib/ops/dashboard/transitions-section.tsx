import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { catchError, exhaustMap, filter, map, of, timer } from "rxjs";
import { printable } from "../../base/printable.js";
import { causeOf, detailsOf, type TransitionPage, type TransitionSummary } from "../../remote/watch/inspection.js";
import type { Inspect, TransitionsWanted } from "./source.js";
import { count, exactClock, messageOf } from "./words.js";

const MAX_MATCH = 256;
/** The least time between two requests. Without a new entry or a new filter, the page sends none. */
const PAUSE_MS = 500;

interface Found {
  /** The latest answer, and its question. */
  readonly answer: { readonly wanted: TransitionsWanted; readonly page: TransitionPage } | null;
  readonly failure: string | null;
}

/**
 * The latest actions up to the entry `through`. They are the application's data, so they never enter the page's
 * `History`, of which recordings are made.
 */
export function TransitionsSection({ inspect, through }: { inspect: Inspect; through: number }): VNode {
  const [match, setMatch] = useState("");
  const { answer, failure } = useTransitions(inspect, { match, through });
  const transitions = answer?.page.transitions ?? [];
  return (
    <section class="panel transitions" aria-label="Actions" aria-busy={answer?.wanted.match !== match}>
      <header class="row">
        <h2>
          Actions <span class="muted">{noteOn({ answer, failure })}</span>
        </h2>
        <input
          type="search"
          aria-label="Filter the actions"
          placeholder="Filter by user, action or value"
          maxLength={MAX_MATCH}
          value={match}
          onInput={({ currentTarget }) => setMatch(currentTarget.value)}
        />
      </header>
      {answer !== null && transitions.length === 0 && (
        <p class="muted">{answer.wanted.match === "" ? "No actions." : "Nothing matches."}</p>
      )}
      {transitions.length > 0 && (
        <>
          <p class="cells muted" aria-hidden="true">
            {["Time", "Entry", "Who", "Action", "Outcome", "Changed"].map((title) => (
              <span>{title}</span>
            ))}
          </p>
          <ol>
            {transitions.map((transition) => (
              <Row key={transition.id} transition={transition} />
            ))}
          </ol>
        </>
      )}
    </section>
  );
}

function useTransitions(inspect: Inspect, wanted: TransitionsWanted): Found {
  const [found, setFound] = useState<Found>({ answer: null, failure: null });
  const latest = useRef({ wanted, found });
  latest.current = { wanted, found };
  useEffect(() => {
    const polling = timer(0, PAUSE_MS)
      .pipe(
        map(() => latest.current),
        filter((now) => !isAnswered(now.wanted, now.found)),
        exhaustMap((now) =>
          inspect(now.wanted).pipe(
            map((page): Found => ({ answer: { wanted: now.wanted, page }, failure: null })),
            catchError((error: unknown) => of({ answer: now.found.answer, failure: messageOf(error) })),
          ),
        ),
      )
      .subscribe(setFound);
    return () => polling.unsubscribe();
  }, [inspect]);
  return found;
}

function isAnswered({ match, through }: TransitionsWanted, { answer, failure }: Found): boolean {
  if (answer === null || failure !== null) return false;
  return answer.wanted.match === match && answer.wanted.through === through && answer.page.index >= through;
}

function noteOn({ answer, failure }: Found): string {
  if (failure !== null) return printable(`The page can't get the actions: ${failure}.`);
  if (answer === null) return "";
  const { transitions, next, keptAfter } = answer.page;
  if (next !== null) return `The latest ${count(transitions.length)}; filter to find earlier ones.`;
  return keptAfter === 0 ? "" : `Those up to entry ${count(keptAfter)} are not kept.`;
}

function Row({ transition }: { transition: TransitionSummary }): VNode {
  const { index, now, appliedAt, action = "", refusal } = transition;
  const timeMs = now ?? appliedAt;
  const cause = causeOf(transition);
  const date = `${new Date(timeMs).toDateString()}${now === undefined ? ", when this member applied it" : ""}`;
  const lines = [action, refusal === undefined ? "" : `Refused: ${refusal}`, ...detailsOf(transition)];
  return (
    <li>
      <details>
        <summary class="cells">
          <time title={date}>{exactClock(timeMs)}</time>
          <span class="muted">{count(index)}</span>
          {cause === "" ? (
            <span class="who muted" title="The log has no user for this action.">
              no user
            </span>
          ) : (
            <Text class="who" text={cause} />
          )}
          <Text class="code" text={action} />
          <span class="outcome" data-tone={refusal === undefined ? "good" : "error"}>
            {refusal === undefined ? "applied" : "refused"}
          </span>
          <Text class={refusal === undefined ? "code muted" : "muted"} text={refusal ?? changedBy(transition)} />
        </summary>
        <div class="code lines">
          {lines.filter(Boolean).map((line) => (
            <p>
              <bdi>{printable(line)}</bdi>
            </p>
          ))}
        </div>
      </details>
    </li>
  );
}

/** Shows users' text in one cell. It can neither reorder nor push away its neighbours. */
function Text({ text, class: name }: { text: string; class: string }): VNode {
  return (
    <bdi class={name} title={printable(text)}>
      {printable(text)}
    </bdi>
  );
}

/** Matches the verb and the table of a simple statement. Any other statement is shown whole. */
const WRITE = /^\s*(insert|replace|update|delete)\s+(?:or\s+\w+\s+)?(?:into\s+|from\s+)?["`]?(\w+)["`]?(?=[\s(]|$)/i;

function changedBy({ changes, statements, hasMore }: TransitionSummary): string {
  if (changes === undefined && statements === undefined) return "";
  const paths = changes?.map(({ path }) => path) ?? [];
  const writes = (statements ?? [])
    .filter((statement) => statement.error === undefined && statement.changes !== 0)
    .map(({ text }) => WRITE.exec(text)?.slice(1).join(" ") ?? text);
  return [...new Set([...paths, ...writes]), ...(hasMore ? ["…"] : [])].join(", ") || "nothing";
}
