import type { RaftEvent } from "../core/events.js";
import type { StreamItem } from "../events/buffer.js";
import { describeEvent, type Severity, severityOf } from "../events/text.js";
import type { Style, Terminal, Tone } from "./terminal.js";

/**
 * Prints the events of several nodes as they arrive. After `hold()`, events are buffered until `release()` prints them
 * sorted by time. This is useful at startup, when each node sends all its past events at once.
 */
export class EventPrinter {
  #held: { readonly wallTime: number; readonly text: string }[] | null = null;

  /** @param nodeIds gives each node a colour, by its position in the list. The printer appends unknown nodes. */
  constructor(
    private readonly terminal: Pick<Terminal, "line" | "style">,
    private readonly nodeIds: string[] = [],
    private readonly wallTime: () => number = () => Date.now(),
  ) {}

  hold(): void {
    this.#held ??= [];
  }

  release(): void {
    const lines = this.#held ?? [];
    this.#held = null;
    lines.sort((a, b) => a.wallTime - b.wallTime);
    for (const { text } of lines) this.terminal.line(text);
  }

  /** Prints an item from the event stream of a node. */
  item(nodeId: string, item: StreamItem): void {
    if (!this.nodeIds.includes(nodeId)) this.nodeIds.push(nodeId);
    if (item.type === "EventsMissed")
      this.notice(nodeId, "notice", `events ${item.from}–${item.to} are missing, because the node has dropped them`);
    else if (item.type !== "CurrentState")
      this.#print(item.wallTime, eventLine(item, this.nodeIds, this.terminal.style));
  }

  /** Prints a remark about a node. */
  notice(nodeId: string, tone: Tone, text: string): void {
    const { style } = this.terminal;
    const wallTime = this.wallTime();
    this.#print(wallTime, `${lineStart(wallTime, nodeId, this.nodeIds, style)}  ${style(tone, text)}`);
  }

  #print(wallTime: number, text: string): void {
    if (this.#held === null) this.terminal.line(text);
    else this.#held.push({ wallTime, text });
  }
}

/** Some kinds in `ESSENTIAL_EVENTS` are routine most of the time, such as the end of a job that has not failed. */
export function isEssential(item: StreamItem): boolean {
  return item.type === "EventsMissed" || item.type === "CurrentState" || severityOf(item) !== "debug";
}

/** The width of the column with the kind of the event. Every name in `ESSENTIAL_EVENTS` fits. */
const KIND_WIDTH = 25;
const SEVERITY_TONES: Readonly<Record<Severity, Tone>> = { debug: "dim", info: "plain", warn: "notice", error: "bad" };
const NODE_TONES: readonly Tone[] = ["cyan", "magenta", "blue"];

/**
 * Formats an event as a line: `12:00:01.234  a  NewLeader  term 3  b leads`.
 * @param nodeIds gives each node a colour, by its position in the list.
 */
export function eventLine(event: RaftEvent, nodeIds: readonly string[], style: Style): string {
  const kind = style(SEVERITY_TONES[severityOf(event)], event.type.padEnd(KIND_WIDTH));
  const start = lineStart(event.wallTime, event.nodeId, nodeIds, style);
  return `${start}  ${kind}  ${style("dim", `term ${event.term}`)}  ${describeEvent(event)}`.trimEnd();
}

function lineStart(wallTime: number, nodeId: string, nodeIds: readonly string[], style: Style): string {
  const tone = NODE_TONES[Math.max(0, nodeIds.indexOf(nodeId)) % NODE_TONES.length] ?? "plain";
  const width = Math.max(...nodeIds.map((id) => id.length), 1);
  return `${style("dim", clockTime(wallTime))}  ${style(tone, nodeId.padEnd(width))}`;
}

/** Local time as `12:00:01.234`. */
export function clockTime(wallTime: number): string {
  const date = new Date(wallTime);
  return `${date.toTimeString().slice(0, 8)}.${String(date.getMilliseconds()).padStart(3, "0")}`;
}
