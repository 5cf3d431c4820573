import type { ComponentType, RefObject, VNode } from "preact";
import { useImperativeHandle, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { count, duration, list } from "../../events/words.js";
import type { NodeId, RaftMetrics } from "../../index.js";
import { AddMember, Dialog, ManageNode, type Perform } from "./actions.js";
import { ApplicationSection } from "./application-section.js";
import { Sentence, STATUS_LABELS, ToneSign } from "./badges.js";
import { Charts } from "./charts.js";
import { type ClusterView, comparisonOf, type Frame, framesOf, NO_CLUSTER } from "./cluster.js";
import { compare, countThrough, endOf, type Moment } from "./facts.js";
import { healthOf, LOADING } from "./health.js";
import { Findings, type Incident, incidentsOf, reignsOf } from "./incidents.js";
import { Lanes } from "./lanes.js";
import { CELL_KINDS, NodeCard } from "./node-card.js";
import { ProblemList } from "./problem-list.js";
import { type Recording, saveRecording } from "./recording.js";
import type { Inspect } from "./source.js";
import { type Filter, search, Timeline } from "./timeline.js";
import { TransitionsSection } from "./transitions-section.js";
import { verdictLine } from "../status/verdict.js";
import { clock, exactClock, named, withNamedMembers } from "./words.js";

export interface StageProps {
  readonly timeMs: number;
  readonly isLive: boolean;
  /** The last known metrics of each node at `timeMs`, including nodes that are down. */
  readonly metrics: ReadonlyMap<NodeId, RaftMetrics>;
}

interface BoardProps {
  readonly shown: Recording;
  readonly isFile: boolean;
  readonly isLoading: boolean;
  readonly Stage: ComponentType<StageProps> | undefined;
  /** Undefined if the visitor may not change the cluster. */
  readonly perform: Perform | undefined;
  /** Undefined if the visitor may not see the application's data. */
  readonly inspect: Inspect | undefined;
  /** For the button "Save recording". Only the board knows the moment on screen, at which the file will open. */
  readonly saver: RefObject<(() => Promise<Blob>) | null>;
  /** Called when the board no longer shows this node as the leader. */
  readonly onLeaderGone: (id: NodeId | null) => void;
}

const ZOOMS = [
  [2000, "2 seconds"],
  [10_000, "10 seconds"],
  [60_000, "1 minute"],
  [300_000, "5 minutes"],
  [Infinity, "All history"],
] as const;

/** Shows the cluster as it was at the point in time that the visitor has chosen. */
export function Board({ shown, isFile, isLoading, Stage, perform, inspect, saver, onLeaderGone }: BoardProps): VNode {
  const { history, endMs } = shown;
  // While the visitor views the past, the end of the visible span (`toMs`) is frozen. If the span kept advancing, the
  // slider's track would move under the pointer.
  const [past, setPast] = useState(shown.cursor && { cursor: shown.cursor, toMs: endMs });
  const [zoomMs, setZoomMs] = useState(isFile ? Infinity : 300_000);
  const [filter, setFilter] = useState<Filter>({ severity: "info", node: "", kind: "" });
  const { facts, changes, thinnedUntilMs } = history;
  const lastFrames = useRef<Frame[]>([]);
  const [findings] = useState(() => new Findings());
  const frames = useMemo(() => (lastFrames.current = framesOf(history, lastFrames.current)), [changes]);
  const incidents = useMemo(() => incidentsOf(frames, findings), [frames]);
  const elections = useMemo(
    () =>
      reignsOf(frames)
        .filter((reign) => reign.isElected)
        .map((reign) => reign.start),
    [frames],
  );

  const startMs = Math.min(facts[0]?.timeMs ?? endMs, endMs);
  const toMs = Math.max(startMs, past?.toMs ?? endMs);
  const span = { fromMs: Math.max(startMs, toMs - zoomMs), toMs };
  const cursor = past !== null && past.cursor.timeMs < startMs ? endOf(startMs) : (past?.cursor ?? null);
  const moment = cursor ?? endOf(endMs);
  const { timeMs } = moment;
  const isLive = cursor === null && !isFile;
  const metrics = history.metricsAt(moment);
  const cluster = frames[countThrough(frames, moment) - 1] ?? NO_CLUSTER;
  const isBehind = isLive && isLoading;
  const health = isBehind ? LOADING : healthOf(cluster, metrics);
  const comparison = isBehind ? null : comparisonOf(cluster, metrics, history);
  useImperativeHandle(saver, () => () => saveRecording({ history, endMs, cursor }));
  useLayoutEffect(() => () => onLeaderGone(cluster.leader), [cluster.leader]);

  const seek = (to: Moment | undefined, lengthMs = zoomMs): void => {
    if (to === undefined) return;
    const isInSpan = lengthMs === zoomMs && to.timeMs >= span.fromMs && to.timeMs <= toMs;
    setPast({ cursor: to, toMs: isInSpan ? toMs : Math.min(endMs, to.timeMs + lengthMs / 2) });
  };
  const at = countThrough(facts, moment);
  const isBefore = (each: Moment): boolean => compare(each, moment) < 0;
  const when = isFile
    ? `Recorded ${new Date(timeMs).toDateString()}`
    : isLive
      ? "Now"
      : `${duration(endMs - timeMs)} ago`;

  const summary = (
    <section class="panel summary" data-tone={health.tone} aria-label="Summary">
      <div class="health">
        <p class={cursor === null ? "when" : "when past"}>
          {isBehind ? "Loading" : when} · {cursor === null ? clock(timeMs) : exactClock(timeMs)}
        </p>
        <h2 class="headline" aria-live="polite">
          <ToneSign tone={health.tone} />
          <Sentence text={health.headline} />
        </h2>
        <p>
          <Sentence text={health.detail} />
        </p>
        {comparison && (
          <p class={comparison.verdict === "differ" ? "verdict" : "verdict muted"}>
            <Sentence text={verdictLine(withNamedMembers(comparison), timeMs)} />
          </p>
        )}
      </div>
      <Digest
        incidents={incidents}
        moment={moment}
        isPast={cursor !== null}
        startMs={startMs}
        nowMs={isFile ? null : endMs}
        onSeek={seek}
      />
    </section>
  );

  // The summary is normally above the slider. In the playground, the animation (`Stage`) takes that place, and the
  // summary goes below the slider.
  return (
    <>
      {Stage ? <Stage timeMs={timeMs} isLive={isLive} metrics={metrics} /> : summary}
      <section class="panel travel" aria-label="History">
        <header class="row">
          <h2>
            Roles over time <span class="muted">Drag to go back</span>
          </h2>
          <button
            disabled={elections.length === 0}
            onClick={() => seek(elections.findLast(isBefore) ?? elections.at(-1))}
          >
            Last election
          </button>
          <button aria-label="Previous event" onClick={() => seek(search(facts, filter, at - 1, -1, 2).find(isBefore))}>
            ‹ Previous
          </button>
          <button aria-label="Next event" onClick={() => seek(search(facts, filter, at, 1, 1)[0])}>
            Next ›
          </button>
          <select
            aria-label="Span"
            value={zoomMs}
            onChange={({ currentTarget: { value } }) => {
              setZoomMs(Number(value));
              if (cursor !== null) seek(cursor, Number(value));
            }}
          >
            {ZOOMS.map(([ms, name]) => (
              <option value={ms}>{name}</option>
            ))}
          </select>
          <button aria-pressed={cursor === null} onClick={() => setPast(null)}>
            {isFile ? "End" : "Live"}
          </button>
        </header>
        <Lanes
          frames={frames}
          span={span}
          timeMs={timeMs}
          onSeek={(ms) => (ms === null ? setPast(null) : seek(endOf(ms)))}
        />
        <footer class="row legend muted">
          <p class="reach">
            The history reaches back {duration(endMs - startMs)}, to {clock(startMs)}.
            {thinnedUntilMs !== null &&
              thinnedUntilMs > startMs &&
              ` Routine events before ${clock(thinnedUntilMs)} were dropped to save memory.`}
          </p>
          {Object.entries(STATUS_LABELS).map(([status, label]) => (
            <span>
              <i class="swatch" data-role={status} />
              {label.slice(2)}
            </span>
          ))}
        </footer>
      </section>
      {Stage && summary}
      <ProblemList problems={health.problems} ids={[...cluster.nodes.keys()]} timeMs={timeMs} />
      <Members cluster={cluster} metrics={metrics} perform={perform} isLive={isLive} />
      {inspect && (
        <TransitionsSection inspect={inspect} through={appliedIndexOf(metrics)} pastMs={past?.cursor.timeMs} />
      )}
      <ApplicationSection history={history} moment={moment} cluster={cluster} metrics={metrics} />
      <div class="details">
        <Charts history={history} span={span} timeMs={timeMs} />
        <Timeline history={history} span={span} cursor={cursor} filter={filter} onFilter={setFilter} onSeek={seek} />
      </div>
    </>
  );
}

function appliedIndexOf(metrics: StageProps["metrics"]): number {
  return Math.max(0, ...[...metrics.values()].map(({ applied }) => applied.index));
}

interface DigestProps {
  readonly incidents: readonly Incident[];
  readonly moment: Moment;
  readonly isPast: boolean;
  readonly startMs: number;
  /** Null for a recording. */
  readonly nowMs: number | null;
  readonly onSeek: (moment: Moment) => void;
}

const MAX_INCIDENTS = 100;
/** The list of incidents grows to fit the last minute's incidents, but stays between `MIN_ROWS` and `MAX_ROWS` rows. */
const MIN_ROWS = 4;
const MAX_ROWS = 12;

function Digest({ incidents, moment, isPast, startMs, nowMs, onSeek }: DigestProps): VNode {
  const box = useRef<HTMLOListElement>(null);
  const at = countThrough(incidents, moment);
  const end = Math.min(incidents.length, at + MAX_INCIDENTS / 2);
  const shown = incidents.slice(Math.max(0, end - MAX_INCIDENTS), end).reverse();
  const isWholeFile = nowMs === null && !isPast;
  const recent = at - (isWholeFile ? 0 : countThrough(incidents, endOf(moment.timeMs - 60_000)));
  const length = moment.timeMs - startMs < 60_000 ? duration(moment.timeMs - startMs) : "minute";
  let period = isPast ? `the ${length} up to ${clock(moment.timeMs)}` : `the last ${length}`;
  if (isWholeFile) period = "this recording";

  useLayoutEffect(() => {
    const rows = box.current;
    if (rows === null) return;
    // Keep the height fixed while the visitor views the past, or the slider below would move during a drag.
    if (!isPast || rows.style.height === "") {
      const last = rows.children[Math.min(shown.length, MAX_ROWS, Math.max(MIN_ROWS, recent)) - 1];
      rows.style.height = `${last instanceof HTMLElement ? last.offsetTop + last.offsetHeight + 1 : 0}px`;
    }
    rows.toggleAttribute("data-scrolls", rows.scrollHeight > rows.clientHeight + 1);
  });
  useLayoutEffect(() => {
    const rows = box.current;
    const current = rows?.children[Math.min(end - at, shown.length - 1)];
    if (rows === null || !(current instanceof HTMLElement)) return;
    const top = current.offsetTop - rows.scrollTop;
    if (top < 0 || top + current.offsetHeight > rows.clientHeight) rows.scrollTop = current.offsetTop;
  }, [isPast && at]);

  return (
    <div class="digest">
      <h2>
        What happened{" "}
        <span class="muted">
          {recent === 0 ? "Nothing" : count(recent, "incident")} in {period}
        </span>
      </h2>
      {shown.length === 0 && <p class="muted">No election, failure or change of members since {clock(startMs)}.</p>}
      <ol ref={box}>
        {shown.map((incident) => (
          <li key={`${incident.order} ${incident.text.slice(0, 12)}`}>
            <button
              class={compare(incident, moment) > 0 ? "incident later" : "incident"}
              aria-current={compare(incident, moment) === 0}
              onClick={() => onSeek(incident)}
            >
              <ToneSign tone={incident.tone} />
              <time class="muted">{clock(incident.timeMs)}</time> <Sentence text={incident.text} />{" "}
              {nowMs !== null && (
                <span class="ago muted">
                  {duration(1000 * Math.max(1, Math.round((nowMs - incident.timeMs) / 1000)))} ago
                </span>
              )}
            </button>
          </li>
        ))}
      </ol>
      <p class="more muted">↕ Scroll for more: the history has {count(incidents.length, "incident")}</p>
    </div>
  );
}

function Members({
  cluster,
  metrics,
  perform,
  isLive,
}: {
  cluster: ClusterView;
  metrics: StageProps["metrics"];
  perform: Perform | undefined;
  isLive: boolean;
}): VNode {
  const [dialog, setDialog] = useState<"add" | { id: NodeId } | null>(null);
  const close = (): void => setDialog(null);
  const performAndClose: Perform = async (action) => {
    await perform?.(action);
    setDialog((open) => (open === dialog ? null : open));
  };
  const onlyLive = { disabled: !isLive, title: isLive ? "" : "Press Live first: the past can't be changed" };
  const { voters, votersOutgoing, learners } = cluster.configuration;
  const groups = Object.entries({ Voters: voters, "Outgoing voters": votersOutgoing, Learners: learners }).filter(
    ([, ids]) => ids.length > 0,
  );
  return (
    <section class="members" aria-label="Members">
      <header class="row">
        <h2>
          Nodes{" "}
          <span class="muted">
            <Sentence text={groups.map(([name, ids]) => `${name}: ${list(ids.map(named))}`).join(" · ")} />
          </span>
        </h2>
        <p class="row legend muted">
          Log entries:
          {CELL_KINDS.map((kind) => (
            <span>
              <i class="cell" data-kind={kind} />
              {kind}
            </span>
          ))}
        </p>
        {perform && (
          <button {...onlyLive} onClick={() => setDialog("add")}>
            Add member
          </button>
        )}
      </header>
      <div class="nodes">
        {[...cluster.nodes].map(([id, node]) => (
          <NodeCard key={id} id={id} node={node} cluster={cluster} metrics={metrics}>
            {perform && (
              <button {...onlyLive} aria-label={`Manage ${id}`} onClick={() => setDialog({ id })}>
                Manage
              </button>
            )}
          </NodeCard>
        ))}
      </div>
      {dialog !== null && (
        <Dialog title={dialog === "add" ? "Add a member" : `Manage node ${dialog.id}`} onClose={close}>
          {dialog === "add" ? (
            <AddMember perform={performAndClose} />
          ) : (
            <ManageNode
              id={dialog.id}
              cluster={cluster}
              isPaused={metrics.get(dialog.id)?.electionsPaused === true}
              perform={performAndClose}
            />
          )}
        </Dialog>
      )}
    </section>
  );
}
