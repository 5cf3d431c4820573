import type { ComponentChildren, VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { EMPTY, exhaustMap, filter, timer } from "rxjs";
import { printable } from "../base/printable.js";
import type { LockOverview, ScheduleOverview } from "../coordination/overview.js";
import type { Application } from "./application.js";
import { Sentence } from "./badges.js";
import type { Source } from "./source.js";
import { clock, count, duration, GLOSSARY, list, named } from "./words.js";

const POLL_MS = 1000;
/** Lets the visitor finish a word before the members are asked. */
const TYPING_MS = 150;
const MAX_MATCH = 256;

/** The locks, schedules and clients. They are no events, so the section has no past. It is absent without a store. */
export function ApplicationSection({ source }: { source: Source }): VNode | null {
  const [match, setMatch] = useState("");
  const shown = useApplication(source, match);
  if (shown === null) return null;
  const { locks, schedules, clients } = shown;
  const isEmpty = shown.match === "" && locks.total + schedules.total + clients.total === 0;
  const empty = (text: string): string => (shown.match === "" ? text : "Nothing matches.");
  return (
    <section class="application" aria-label="Application">
      <header class="row">
        <h2>
          Application{" "}
          <span class="muted">
            <Sentence text={noteOn(shown, isEmpty)} />
          </span>
        </h2>
        {!isEmpty && (
          <input
            type="search"
            aria-label="Find locks, schedules and clients"
            placeholder="Find a name"
            maxLength={MAX_MATCH}
            value={match}
            onInput={({ currentTarget }) => setMatch(currentTarget.value)}
          />
        )}
      </header>
      {!isEmpty && (
        <div class={shown.isStale ? "lists stale" : "lists"}>
          <List title="Locks" total={locks.total} shown={locks.items.length} empty={empty("Nobody holds a lock.")}>
            {locks.items.map((lock) => (
              <LockRow key={lock.name} lock={lock} />
            ))}
          </List>
          <List
            title="Schedules"
            total={schedules.total}
            shown={schedules.items.length}
            empty={empty("No job has a schedule.")}
          >
            {schedules.items.map((schedule) => (
              <ScheduleRow key={schedule.name} schedule={schedule} nowMs={source.now()} />
            ))}
          </List>
          <List
            title="Clients"
            total={clients.total}
            shown={clients.items.reduce((sum, each) => sum + each.count, 0)}
            empty={empty("No client is connected.")}
          >
            {clients.items.map((client) => (
              <ClientRow client={client} />
            ))}
          </List>
        </div>
      )}
    </section>
  );
}

interface Shown extends Application {
  /** The text that the members were asked for. */
  readonly match: string;
  /** True if no member has answered the last poll. */
  readonly isStale: boolean;
}

function useApplication(source: Source, match: string): Shown | null {
  const [shown, setShown] = useState<Shown | null>(null);
  useEffect(() => {
    const polls = timer(TYPING_MS, POLL_MS)
      .pipe(
        filter(() => !document.hidden),
        exhaustMap(() => source.application?.(match) ?? EMPTY),
      )
      .subscribe((next) =>
        setShown((last) => (next ? { ...next, match, isStale: false } : last && { ...last, isStale: true })),
      );
    return () => polls.unsubscribe();
  }, [source, match]);
  return shown;
}

function noteOn({ isStale, silent, older }: Shown, isEmpty: boolean): string {
  if (isStale) return "No member answers. This is the last known state.";
  const notes = [isEmpty ? "No locks, schedules or clients." : "Always shows the present."];
  if (silent.length > 0) notes.push(`The clients of ${list(silent.map(named))} are unknown.`);
  if (older.length > 0) notes.push(`Locks need a newer rxraft on ${list(older.map(named))}.`);
  return notes.join(" ");
}

interface ListProps {
  readonly title: string;
  readonly total: number;
  readonly shown: number;
  readonly empty: string;
  readonly children: ComponentChildren;
}

function List({ title, total, shown, empty, children }: ListProps): VNode {
  return (
    <section class="panel" aria-label={title}>
      <h2>
        {title}{" "}
        <span class="muted">
          {shown < total ? `${count(shown)} of ${count(total)}; search for the others` : total > 0 && count(total)}
        </span>
      </h2>
      {total === 0 ? <p class="muted">{empty}</p> : <ul tabIndex={0}>{children}</ul>}
    </section>
  );
}

function LockRow({ lock: { name, holder, queue, queueLength } }: { lock: LockOverview }): VNode {
  return (
    <li>
      <p class="line">
        <Name text={name} />
        <span class="muted aside" title={GLOSSARY.Token}>
          token {holder.token} · TTL {duration(holder.ttlMs)}
        </span>
      </p>
      <p class="claims">
        <Claim role="holds" {...holder} />
        {queue.length > 0 && <span class="muted">then</span>}
        {queue.map((claim) => (
          <Claim role="waits" {...claim} />
        ))}
        {queueLength > queue.length && <span class="muted">and {count(queueLength - queue.length)} more</span>}
      </p>
    </li>
  );
}

function Claim({ role, owner, user }: { role: "holds" | "waits"; owner: string; user: string | null }): VNode {
  const text = printable(user === null ? owner : `${user} · ${owner}`);
  return (
    <span class="claim" data-claim={role} title={`${text} ${role === "holds" ? "holds" : "waits for"} the lock`}>
      <bdi>{text}</bdi>
    </span>
  );
}

function ScheduleRow({ schedule, nowMs }: { schedule: ScheduleOverview; nowMs: number }): VNode {
  const { name, lastSlot, attempt, nextSlot, runner } = schedule;
  return (
    <li>
      <p class="line">
        <Name text={name} />
        {attempt > 0 && <span class="started">{attempt === 1 ? "Started" : `Attempt ${count(attempt)}`}</span>}
        {runner !== null && <Claim role="holds" owner={runner} user={null} />}
      </p>
      <dl title={`Slot: ${GLOSSARY.Slot}`}>
        <dt>Last slot</dt>
        <dd>{lastSlot === null ? "none yet" : <Slot timeMs={lastSlot} nowMs={nowMs} />}</dd>
        <dt>Next slot</dt>
        <dd>{nextSlot === null ? "unknown" : <Slot timeMs={nextSlot} nowMs={nowMs} />}</dd>
      </dl>
    </li>
  );
}

function Slot({ timeMs, nowMs }: { timeMs: number; nowMs: number }): VNode {
  const date = new Date(timeMs);
  if (Number.isNaN(date.getTime())) return <>out of range</>; // a client chooses its slots
  const isToday = date.toDateString() === new Date(nowMs).toDateString();
  const distance = duration(1000 * Math.max(1, Math.round(Math.abs(timeMs - nowMs) / 1000)));
  return (
    <>
      <time>
        {!isToday && `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })}, `}
        {clock(timeMs)}
      </time>{" "}
      <span class="muted">{timeMs > nowMs ? `in ${distance}` : `${distance} ago`}</span>
    </>
  );
}

function ClientRow({ client }: { client: Application["clients"]["items"][number] }): VNode {
  const { owner, user, hasStream, node } = client;
  return (
    <li class="line">
      <Name text={user === null ? owner : `${user} · ${owner}`} />
      {client.count > 1 && <span class="muted">×{count(client.count)}</span>}
      <span class="muted aside">
        <Sentence text={`${hasStream ? "follows the state of" : "has called"} ${named(node)}`} />
      </span>
    </li>
  );
}

/** Shows a text that a client has chosen. It can neither reorder nor push away its neighbours. */
function Name({ text }: { text: string }): VNode {
  return (
    <bdi class="name" title={printable(text)}>
      {printable(text)}
    </bdi>
  );
}
