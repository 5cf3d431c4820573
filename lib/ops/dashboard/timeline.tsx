import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { EVENT_TYPES } from "../../events/text.js";
import { count } from "../../events/words.js";
import type { NodeId, Severity } from "../../index.js";
import { Sentence, ToneSign } from "./badges.js";
import { compare, countThrough, endOf, type Fact, type Moment, sentenceOf, type Span } from "./facts.js";
import type { History } from "./history.js";
import { exactClock } from "./words.js";

/** An empty `node` matches every node, and an empty `kind` matches every kind. */
export interface Filter {
  readonly severity: Severity;
  readonly node: NodeId;
  readonly kind: string;
}

const RANKS: Readonly<Record<Severity, number>> = { debug: 0, info: 1, warn: 2, error: 3 };
const KINDS = [...EVENT_TYPES].sort().map((type) => <option>{type}</option>);
/**
 * The list has at most this many rows on each side of the selected moment (`cursor`), because browsers limit the height
 * of an element.
 */
const REACH = 2000;
const DRAWN_ROWS = 20;

/** Scans `facts` from index `start` in the given direction, and returns up to `limit` that pass the filter. */
export function search(
  facts: readonly Fact[],
  { severity, node, kind }: Filter,
  start: number,
  direction: 1 | -1,
  limit: number,
): Fact[] {
  const found: Fact[] = [];
  const rank = RANKS[severity];
  for (let i = start, fact = facts[i]; fact !== undefined && found.length < limit; fact = facts[(i += direction)]) {
    if (rank > 0 && (fact.severity === "debug" || RANKS[fact.severity] < rank)) continue;
    if ((node === "" || fact.node === node) && (kind === "" || fact.item.type === kind)) found.push(fact);
  }
  return found;
}

interface TimelineProps {
  readonly history: History;
  readonly span: Span;
  readonly cursor: Moment | null;
  readonly filter: Filter;
  readonly onFilter: (filter: Filter) => void;
  readonly onSeek: (moment: Moment) => void;
}

/** The events of all nodes, newest first. Only the visible rows are drawn. */
export function Timeline({ history, span, cursor, filter, onFilter, onSeek }: TimelineProps): VNode {
  const box = useRef<HTMLDivElement>(null);
  // Hold back new events while the list is scrolled down. They would push away the rows that the visitor is reading.
  const [scroll, setScroll] = useState<{ row: number; heldMs: number } | null>(null);
  const { facts } = history;
  const end = endOf(cursor === null ? (scroll?.heldMs ?? span.toMs) : span.toMs);
  const at = countThrough(facts, cursor ?? end);
  const later = cursor === null ? [] : search(facts, filter, at, 1, REACH).filter((fact) => fact.timeMs <= end.timeMs);
  const earlier = search(facts, filter, at - 1, -1, REACH);
  const rows = later.reverse().concat(earlier);
  const selected =
    cursor !== null && earlier[0] !== undefined && compare(earlier[0], cursor) === 0 ? earlier[0] : undefined;
  const first = Math.max(0, Math.min(scroll?.row ?? 0, rows.length) - 3);
  const rowHeight = (): number => box.current?.querySelector(".event")?.getBoundingClientRect().height ?? 1;

  useLayoutEffect(() => {
    const list = box.current;
    if (list === null) return;
    const top = later.length * rowHeight();
    if (top < list.scrollTop || top + rowHeight() > list.scrollTop + list.clientHeight)
      list.scrollTop = top - list.clientHeight / 3;
  }, [cursor, filter]);

  return (
    <section class="panel timeline" aria-label="Timeline">
      <header class="row">
        <h2>
          Events{" "}
          <span class="muted">
            {count(rows.length)}
            {earlier.length === REACH && " and older ones"}
          </span>
        </h2>
        <select
          aria-label="Severity"
          value={filter.severity}
          onChange={(e) => onFilter({ ...filter, severity: e.currentTarget.value as Severity })}
        >
          <option value="debug">Everything</option>
          <option value="info">Changes</option>
          <option value="warn">Warnings</option>
          <option value="error">Errors</option>
        </select>
        <select
          aria-label="Node"
          value={filter.node}
          onChange={(e) => onFilter({ ...filter, node: e.currentTarget.value })}
        >
          <option value="">All nodes</option>
          {history.nodes.map((id) => (
            <option key={id}>{id}</option>
          ))}
        </select>
        <select
          aria-label="Kind"
          value={filter.kind}
          onChange={({ currentTarget: { value: kind } }) =>
            onFilter({ ...filter, kind, severity: kind === "" ? "info" : "debug" })
          }
        >
          <option value="">All kinds</option>
          {KINDS}
        </select>
      </header>
      {rows.length === 0 && <p class="muted">No event matches these filters.</p>}
      <div
        class="events"
        ref={box}
        role="listbox"
        aria-label="Events"
        tabIndex={0}
        aria-activedescendant={selected && `event-${selected.order}`}
        onScroll={({ currentTarget: { scrollTop } }) =>
          setScroll(scrollTop > 0 ? { row: Math.floor(scrollTop / rowHeight()), heldMs: end.timeMs } : null)
        }
        onKeyDown={(event) => {
          const target = { ArrowUp: later.at(-1), ArrowDown: earlier[selected ? 1 : 0] }[event.key];
          if (target === undefined) return;
          event.preventDefault();
          onSeek(target);
        }}
      >
        <div style={{ height: `calc(${rows.length} * var(--row))`, paddingTop: `calc(${first} * var(--row))` }}>
          {rows.slice(first, first + DRAWN_ROWS).map((fact, i) => (
            <div
              class={first + i < later.length ? "event later" : "event"}
              id={`event-${fact.order}`}
              role="option"
              aria-selected={fact === selected}
              onClick={() => onSeek(fact)}
            >
              <ToneSign tone={fact.severity} />
              <time class="muted">{exactClock(fact.timeMs)}</time>
              <b>{fact.node}</b>
              <Sentence text={sentenceOf(fact)} />
              <span class="kind muted">{fact.item.type}</span>
            </div>
          ))}
        </div>
      </div>
      {selected && (
        <div class="event-detail">
          <p>
            <Sentence text={sentenceOf(selected)} />
          </p>
          <code class="muted">{JSON.stringify(selected.item, null, 1).slice(0, 4000)}</code>
        </div>
      )}
    </section>
  );
}
