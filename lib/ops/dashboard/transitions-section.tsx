import type { VNode } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { catchError, exhaustMap, filter, map, of, timer } from "rxjs";
import { messageOf } from "../../base/errors.js";
import { printable } from "../../base/printable.js";
import { count } from "../../events/words.js";
import { patternsOf } from "../../remote/watch/filter-words.js";
import type { TransitionPage } from "../../remote/watch/inspection.js";
import type { Inspect, TransitionsWanted } from "./source.js";
import { TransitionRow } from "./transition-row.js";

const MAX_MATCH = 256;
/** The least time between two requests. Without a new entry or a new filter, the page sends none. */
const PAUSE_MS = 500;

interface Found {
  /** The latest answer, and its question. */
  readonly answer: { readonly wanted: TransitionsWanted; readonly page: TransitionPage } | null;
  readonly failure: string | null;
}

/** Keeps the list still while somebody reads it. */
interface Hold {
  readonly answer: NonNullable<Found["answer"]>;
  readonly openIds: readonly string[];
  /** True if the hold outlasts the open rows. */
  readonly isByButton: boolean;
}

interface SectionProps {
  readonly inspect: Inspect;
  readonly through: number;
  /** The earlier moment that the user has chosen. */
  readonly pastMs: number | undefined;
}

/**
 * The latest actions up to the entry `through`. They are the application's data, so they never enter the page's
 * `History`, of which recordings are made.
 */
export function TransitionsSection({ inspect, through, pastMs }: SectionProps): VNode {
  const [typed, setTyped] = useState("");
  const match = typed.replace(/[()]/g, " "); // the list shows `cancel(7)` for what a member keeps as JSON
  const [hold, setHold] = useState<Hold | null>(null);
  useEffect(() => setHold(null), [match, pastMs]);
  const found = useTransitions(inspect, hold?.answer.wanted ?? { match, through });
  const answer = hold?.answer ?? found.answer;
  const transitions = answer?.page.transitions ?? [];
  const patterns = useMemo(() => patternsOf(answer?.wanted.match ?? ""), [answer?.wanted.match]);
  const { openIds = [], isByButton = false } = hold ?? {};
  const toggle = (id: string): void => {
    const ids = openIds.includes(id) ? openIds.filter((each) => each !== id) : [...openIds, id];
    setHold(answer !== null && (ids.length > 0 || isByButton) ? { answer, openIds: ids, isByButton } : null);
  };
  return (
    <section class="panel transitions" aria-label="Actions" aria-busy={answer?.wanted.match !== match}>
      <header class="row">
        <h2>Actions {hold !== null && <span class="muted">Paused</span>}</h2>
        <button
          class={hold === null ? undefined : "primary"}
          disabled={answer === null}
          onClick={() => setHold(hold === null && answer !== null ? { answer, openIds, isByButton: true } : null)}
        >
          {hold === null ? "Pause" : "Resume"}
        </button>
        <input
          type="search"
          aria-label="Filter the actions"
          placeholder="Filter by user, action or value"
          maxLength={MAX_MATCH}
          value={typed}
          onInput={({ currentTarget }) => setTyped(currentTarget.value)}
        />
      </header>
      {answer !== null && transitions.length === 0 && (
        <p class="muted">{answer.wanted.match === "" ? "No actions." : "Nothing matches."}</p>
      )}
      {transitions.length > 0 && (
        <>
          <p class="cells muted" aria-hidden="true">
            {["Time", "Entry", "Who", "Action", "Changed"].map((title) => (
              <span>{title}</span>
            ))}
          </p>
          <ol>
            {transitions.map((transition) => (
              <TransitionRow
                key={transition.id}
                transition={transition}
                patterns={patterns}
                isOpen={openIds.includes(transition.id)}
                onToggle={() => toggle(transition.id)}
              />
            ))}
          </ol>
        </>
      )}
      <footer class={found.failure === null ? "muted" : "problem"}>{noteOn({ ...found, answer })}</footer>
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
  if (next !== null) return `These are the latest ${count(transitions.length)}; filter to find earlier ones.`;
  return keptAfter === 0 ? "" : `Actions up to entry ${count(keptAfter)} may be missing.`;
}
