import type { ComponentChildren, VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { printable } from "../../base/printable.js";
import { count, duration, list } from "../../events/words.js";
import {
  type ClientOverview,
  type LockOverview,
  overviewOf,
  type ScheduleOverview,
} from "../../store/coordination/overview.js";
import { type Application, applicationAt, type PipeOverview, type Scene } from "./application.js";
import { Sentence, ToneSign } from "./badges.js";
import { describeFullness, fullnessOf } from "../status/pipes.js";
import { clock, GLOSSARY, named } from "./words.js";

const MAX_MATCH = 256;
const MAX_PIPES_SHOWN = 100;
const NONE = { items: [], total: 0 };

/** The pipes, locks, schedules and clients at the chosen moment. Absent if the nodes have no locks. */
export function ApplicationSection(scene: Scene): VNode | null {
  const [match, setMatch] = useState("");
  const application = applicationAt(scene);
  const sources = application?.sources;
  const overview = useMemo(() => sources && overviewOf(sources, match), [application?.version, match]);
  if (application === null) return null;
  const { locks, schedules, clients } = overview ?? { locks: NONE, schedules: NONE, clients: NONE };
  const isEmpty = !overview || (match === "" && locks.total + schedules.total + clients.total === 0);
  const empty = (text: string): string => (match === "" ? text : "Nothing matches.");
  return (
    <section class="application" aria-label="Application">
      <header class="row">
        <h2>
          Application{" "}
          <span class="muted">
            <Sentence text={noteOn(application, isEmpty)} />
          </span>
        </h2>
        {!isEmpty && (
          <input
            type="search"
            aria-label="Find pipes, locks, schedules and clients"
            placeholder="Find a name"
            maxLength={MAX_MATCH}
            value={match}
            onInput={({ currentTarget }) => setMatch(currentTarget.value)}
          />
        )}
      </header>
      {application.pipes.length > 0 && <Pipes application={application} match={isEmpty ? "" : match} />}
      {!isEmpty && (
        <div class={application.isStale ? "lists stale" : "lists"}>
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
              <ScheduleRow key={schedule.name} schedule={schedule} nowMs={scene.moment.timeMs} />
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

function noteOn({ sources, isStale, sizes, unknown, failures }: Application, isEmpty: boolean): string {
  const notes = [];
  if (sources === undefined) notes.push("The page doesn't know the locks of this moment.");
  else if (isStale) notes.push("No member reports. This is the last known state.");
  else {
    if (isEmpty) notes.push("No locks, schedules or clients.");
    const others = Object.entries({ session: sizes?.sessions, key: sizes?.keys, timer: sizes?.timers });
    const counts = others.flatMap(([noun, size = 0]) => (size > 0 ? count(size, noun) : []));
    if (counts.length > 0) notes.push(`${list(counts)}.`);
    if (unknown.length > 0) notes.push(`The streams of ${list(unknown.map(named))} are unknown.`);
  }
  for (const [failure, nodes] of failures)
    notes.push(`The page can't follow the tables of ${list(nodes.map(named))}: ${failure}.`);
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

/** Those that need an operator come first. */
function Pipes({ application, match }: { application: Application; match: string }): VNode {
  const pipes = application.pipes
    .filter(({ name, holder }) =>
      [name, holder?.owner].some((text) => text?.toLowerCase().includes(match.toLowerCase())),
    )
    .sort((a, b) => Number(a.severity === undefined) - Number(b.severity === undefined));
  const shown = pipes.slice(0, MAX_PIPES_SHOWN);
  return (
    <div class={application.sources && application.isStale ? "pipes stale" : "pipes"}>
      <List title="Pipes" total={pipes.length} shown={shown.length} empty="Nothing matches.">
        {shown.map((pipe) => (
          <PipeRow key={pipe.name} pipe={pipe} />
        ))}
      </List>
    </div>
  );
}

function PipeRow({ pipe }: { pipe: PipeOverview }): VNode {
  const { name, holder, waitsFor, severity, nextId, error } = pipe;
  return (
    <li data-severity={severity}>
      <p class="line">
        {severity && <ToneSign tone={severity === "critical" ? "error" : "warn"} />}
        <Name text={name} />
        {holder && <Claim role="holds" {...holder} />}
        {holder === null && <span class="muted aside">no holder</span>}
      </p>
      {waitsFor === null ? <Backlog pipe={pipe} /> : <p class="waits-for">Not started: {printable(waitsFor)}</p>}
      {error !== undefined && <p class="waits-for">{printable(`Failed at ${nextId ?? "?"}: ${error}`)}</p>}
    </li>
  );
}

function Backlog({ pipe }: { pipe: PipeOverview }): VNode {
  const { backlog, ageMs, missed } = pipe;
  return (
    <>
      <p>
        {backlog === 0 ? "Up to date" : `${count(backlog, "transition")} behind · oldest ${duration(ageMs)}`}
        {missed > 0 && <strong> · {count(missed)} lost</strong>}
      </p>
      <p class="fullness" title={`Backlog: ${GLOSSARY.Backlog}`}>
        <span class="gauge">
          <span style={{ width: `${100 * fullnessOf(pipe)}%` }} />
        </span>
        <span class="muted aside">{describeFullness(pipe)}</span>
      </p>
    </>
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

function ClientRow({ client }: { client: ClientOverview }): VNode {
  const { owner, user, members, holds, waits } = client;
  const doings = [
    holds > 0 && `holds ${count(holds, "lock")}`,
    waits > 0 && `waits for ${holds > 0 ? count(waits) : count(waits, "lock")}`,
    members.length > 0 && `follows ${list(members.map(named))}`,
  ];
  return (
    <li class="line">
      <Name text={user === null ? owner : `${user} · ${owner}`} />
      {client.count > 1 && <span class="muted">×{count(client.count)}</span>}
      <span class="muted aside">
        <Sentence text={doings.filter(Boolean).join(" · ")} />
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
