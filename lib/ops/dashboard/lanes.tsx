import type { VNode } from "preact";
import { useMemo } from "preact/hooks";
import type { NodeId } from "../../index.js";
import { STATUS_LABELS } from "./badges.js";
import type { Frame, Status } from "./cluster.js";
import type { Span } from "./facts.js";
import { MAX_NODES } from "./shapes.js";
import { clock, exactClock } from "./words.js";

interface LanesProps {
  readonly frames: readonly Frame[];
  readonly span: Span;
  readonly timeMs: number;
  /** Called with the chosen time, or with null when the slider reaches its right end. */
  readonly onSeek: (timeMs: number | null) => void;
}

/** How far each arrow key moves the slider, as a fraction of the slider's length. */
const KEY_STEPS: Readonly<Record<string, number>> = {
  ArrowLeft: -0.01,
  ArrowDown: -0.01,
  ArrowRight: 0.01,
  ArrowUp: 0.01,
};

/** The timeline slider. Its track shows the role of each node. */
export function Lanes({ frames, span: { fromMs, toMs }, timeMs, onSeek }: LanesProps): VNode {
  const lengthMs = Math.max(1, Math.ceil(toMs - fromMs));
  const percent = (ms: number): number => Math.min(100, Math.max(0, (100 * (ms - fromMs)) / lengthMs));
  const seek = (offsetMs: number): void => onSeek(offsetMs >= lengthMs ? null : fromMs + Math.max(0, offsetMs));
  const tick = lengthMs < 5000 ? exactClock : clock; // whole seconds would repeat in a short span
  const all = useMemo(() => lanesOf(frames), [frames]);
  const lanes = all
    .map(([id, stretches]) => ({ id, stretches: visible(stretches, { fromMs, toMs }) }))
    .filter(({ stretches }) => stretches.length > 0)
    .slice(0, MAX_NODES);
  return (
    <div class="lanes">
      <div class="lane-names" aria-hidden="true">
        {lanes.map(({ id }) => (
          <b title={id}>{id}</b>
        ))}
      </div>
      <div class="lane-tracks">
        {lanes.map(({ id, stretches }) => (
          <div class="lane" key={id} aria-hidden="true">
            {stretches.map(({ status, fromMs, toMs }) => (
              <div
                class="stretch"
                data-role={status}
                style={{ left: `${percent(fromMs)}%`, width: `${percent(toMs) - percent(fromMs)}%` }}
              >
                <b>{STATUS_LABELS[status].slice(0, 1)}</b>
                <span>{STATUS_LABELS[status].slice(1)}</span>
              </div>
            ))}
          </div>
        ))}
        <div class="needle" style={{ left: `${percent(timeMs)}%` }} />
        <input
          type="range"
          aria-label="Time"
          aria-valuetext={exactClock(timeMs)}
          min={0}
          max={lengthMs}
          value={Math.ceil(timeMs - fromMs)}
          onInput={(event) => seek(event.currentTarget.valueAsNumber)}
          onKeyDown={(event) => {
            const step = KEY_STEPS[event.key];
            if (step === undefined && event.key !== "End") return;
            event.preventDefault();
            seek(step === undefined ? lengthMs : timeMs - fromMs + step * lengthMs);
          }}
        />
      </div>
      <div class="ticks muted" aria-hidden="true">
        {[0, 1, 2, 3, 4].map((i) => (
          <span>{tick(fromMs + (i * lengthMs) / 4)}</span>
        ))}
      </div>
    </div>
  );
}

/** A period in which a node keeps the same status. */
interface Stretch {
  readonly status: Status;
  readonly fromMs: number;
  toMs: number;
}

function lanesOf(frames: readonly Frame[]): [NodeId, Stretch[]][] {
  const lanes = new Map<NodeId, Stretch[]>();
  for (const [i, { nodes, timeMs }] of frames.entries()) {
    const toMs = frames[i + 1]?.timeMs ?? Infinity;
    if (toMs === timeMs) continue;
    for (const [id, { status }] of nodes) {
      if (!lanes.has(id) && lanes.size >= 2 * MAX_NODES) continue; // a loaded recording may have too many nodes
      const lane = lanes.get(id) ?? [];
      const last = lane.at(-1);
      if (last?.status === status && last.toMs === timeMs) last.toMs = toMs;
      else lane.push({ status, fromMs: timeMs, toMs });
      lanes.set(id, lane);
    }
  }
  return [...lanes].sort(([a], [b]) => (a < b ? -1 : 1));
}

/**
 * Returns the stretches that overlap the time from `fromMs` to `toMs`. If several stretches end within the same few
 * pixels, only the first two are returned.
 */
function visible(stretches: readonly Stretch[], { fromMs, toMs }: Span): Stretch[] {
  const column = (stretch: Stretch | undefined): number =>
    Math.floor((200 * ((stretch?.toMs ?? -Infinity) - fromMs)) / (toMs - fromMs + 1));
  return stretches.filter(
    (each, i) => each.toMs > fromMs && each.fromMs <= toMs && column(each) !== column(stretches[i - 2]),
  );
}
