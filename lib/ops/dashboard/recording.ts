/**
 * A recording is a file of JSON lines: a header, the lines of each node's `Ledger`, then one line for each fact (an event
 * or another item of the history). A fact's line also includes the node's metrics if they can't be computed from the earlier lines.
 */
import { isTime } from "../../base/fields.js";
import { decoderOf, TEXT_ENCODINGS } from "../../base/text.js";
import { isRecord } from "../../core/is-record.js";
import { EVENT_SCHEMA_VERSION } from "../../core/events.js";
import { count, duration } from "../../events/words.js";
import type { NodeId } from "../../index.js";
import { MAX_MESSAGE_CHARACTERS } from "../../remote/watch/sse-parser.js";
import { countThrough, type Fact, isEvent, type Item, type Moment } from "./facts.js";
import { History } from "./history.js";
import { completedMetrics } from "./recorded-metrics.js";
import { isMetrics, isName } from "./shapes.js";

export interface Recording {
  readonly history: History;
  readonly endMs: number;
  /** The moment that was on screen when the recording was saved; null means the end of the recording. */
  readonly cursor: Moment | null;
}

const FORMAT = "rxraft-recording";
const VERSION = 2;
/** Version 1 has no ledgers. */
const READABLE_VERSIONS: readonly unknown[] = [1, VERSION];
const MAX_FILE_BYTES = 256 * 1024 * 1024;
/** Files are read and written in slices, so that the browser can redraw in between. */
const SLICE_BYTES = 128 * 1024;
const SLICE_LINES = 2000;
const MAX_BROKEN_LINES = 1000;
const MAX_SKEW_MS = 1000;
const ADVICE = `open a file from "Save recording" or from \`rxraft events --json\`, in ${TEXT_ENCODINGS}`;

/** Returns a file with the whole history, whatever part of it the page shows. */
export async function saveRecording({ history, endMs, cursor }: Recording): Promise<Blob> {
  const facts = [...history.facts]; // the history goes on changing while the slices are written
  // A reader numbers the facts anew.
  const inFile = (moment: Moment): Moment => ({ timeMs: moment.timeMs, order: countThrough(facts, moment) - 1 });
  const ledgers = history.nodes.flatMap((node) =>
    (history.ledgerOf(node)?.save(inFile) ?? []).map((ledger) => ({ node, ledger })),
  );
  const header = {
    format: FORMAT,
    version: VERSION,
    eventSchema: EVENT_SCHEMA_VERSION,
    lines: ledgers.length + facts.length,
    endMs,
    thinnedUntilMs: history.thinnedUntilMs,
    cursor: cursor && inFile(cursor),
  };
  const parts = [linesOf([header, ...ledgers])];
  const seqs = new Map<NodeId, number>();
  for (let i = 0; i < facts.length; i += SLICE_LINES) {
    const lines = [];
    for (const { timeMs, node, item, metrics } of facts.slice(i, i + SLICE_LINES)) {
      const isFoldable = isEvent(item) ? item.seq === (seqs.get(node) ?? 0) + 1 : item.type !== "EventsMissed";
      if (isEvent(item)) seqs.set(node, item.seq);
      lines.push({ timeMs, node, item, metrics: isFoldable ? undefined : metrics });
    }
    parts.push(linesOf(lines));
    await new Promise((resolve) => setTimeout(resolve));
  }
  return new Blob(parts, { type: "application/x-ndjson" });
}

function linesOf(values: readonly object[]): Blob {
  return new Blob([values.map((value) => `${JSON.stringify(value)}\n`).join("")]);
}

/**
 * Reads a recording, or the output of `rxraft events --json`. Skips broken lines, and records them as problems in the
 * history.
 * @param onProgress receives the fraction of the file read so far, from 0 to 1. It can throw to cancel reading.
 * @throws {Error} if the file is too large, comes from another version of rxraft, or is not a recording.
 */
export async function openRecording(file: Blob, onProgress?: (share: number) => void): Promise<Recording> {
  if (file.size > MAX_FILE_BYTES)
    throw new Error(
      `it has ${count(Math.ceil(file.size / 2 ** 20))} MiB, and the limit is ${MAX_FILE_BYTES / 2 ** 20} MiB; ` +
        "make a shorter recording",
    );
  const history = new History();
  let header: Readonly<Record<string, unknown>> = {};
  let number = 0;
  for await (const lines of slicesOf(file, onProgress)) {
    for (const line of lines) {
      number += 1;
      if (line.trim() === "") continue;
      try {
        const value = parse(line);
        if (number === 1 && value["format"] === FORMAT) header = value;
        else addLine(history, value);
      } catch (error) {
        history.skip(`line ${number}`, error);
      }
      if (
        number === 1 &&
        "format" in header &&
        (!READABLE_VERSIONS.includes(header["version"]) || header["eventSchema"] !== EVENT_SCHEMA_VERSION)
      )
        throw new Error("another version of rxraft has made it; open it in the dashboard of that version");
      if (history.skipped > MAX_BROKEN_LINES)
        throw new Error(`more than ${count(MAX_BROKEN_LINES)} of its lines are broken; ${ADVICE}`);
    }
  }
  const last = history.facts.at(-1);
  if (last === undefined) throw new Error(`it has no events of rxraft; ${ADVICE}`);
  if (!("format" in header)) nameSkew(history);
  const { lines, endMs, cursor, thinnedUntilMs } = header;
  if (isTime(thinnedUntilMs)) history.thinnedUntilMs ??= thinnedUntilMs;
  if (typeof lines === "number" && number <= lines) {
    history.problems.set(
      "cut",
      `The recording is cut off after ${count(number - 1)} of ${count(lines, "line")}. Ask for the file again.`,
    );
    return { history, endMs: last.timeMs, cursor: null };
  }
  const { timeMs, order } = isRecord(cursor) ? cursor : {};
  const lastMs = Math.max(last.timeMs, isTime(endMs) ? endMs : 0);
  const hasCursor = isTime(timeMs) && timeMs <= lastMs && typeof order === "number";
  return { history, endMs: lastMs, cursor: hasCursor ? { timeMs, order } : null };
}

/**
 * Warns if the nodes' clocks differ. The output of `rxraft events` does not say how far apart the clocks are, so this
 * function looks for an effect that is dated before its cause, such as a vote received before it was granted.
 */
function nameSkew(history: History): void {
  const effects = new Map<string, Fact>();
  for (const fact of history.facts) {
    const { node, item, timeMs } = fact;
    let effect: Fact | undefined;
    if (item.type === "NewLeader" && item.leaderId !== node) effects.set(`victory ${item.term}`, fact);
    else if (item.type === "NewLeader") effect = effects.get(`victory ${item.term}`);
    else if (item.type === "VoteReceived" && item.granted && !item.preVote)
      effects.set(`vote ${item.term} ${item.from}`, fact);
    else if (item.type === "VoteGranted" && !item.preVote) effect = effects.get(`vote ${item.forTerm} ${node}`);
    if (effect !== undefined && timeMs - effect.timeMs > MAX_SKEW_MS)
      history.problems.set(
        "skew",
        `The clock of ${node} is at least ${duration(timeMs - effect.timeMs)} ahead of the clock of ${effect.node}. So the order and the durations on this page may be wrong.`,
      );
  }
}

async function* slicesOf(file: Blob, onProgress?: (share: number) => void): AsyncIterable<string[]> {
  const decoder = decoderOf(new Uint8Array(await file.slice(0, 3).arrayBuffer()));
  let rest = "";
  for (let offset = 0; offset < file.size; offset += SLICE_BYTES) {
    const bytes = await file.slice(offset, offset + SLICE_BYTES).arrayBuffer();
    onProgress?.(offset / file.size);
    const lines = (rest + decoder.decode(bytes, { stream: true })).split("\n");
    rest = lines.pop() ?? "";
    if (rest.length > 2 * MAX_MESSAGE_CHARACTERS)
      throw new Error(`it has a line that is too long for an event; ${ADVICE}`);
    yield lines;
  }
  if (rest !== "") yield [rest];
}

function parse(line: string): Readonly<Record<string, unknown>> {
  let cause: unknown;
  try {
    const value: unknown = JSON.parse(line);
    if (isRecord(value)) return value;
  } catch (error) {
    cause = error;
  }
  throw new Error("it is not a JSON object", { cause });
}

/** Adds a line to the history. The item in the line is validated by `History.add`. */
function addLine(history: History, line: Readonly<Record<string, unknown>>): void {
  const { nodeId, node, item, timeMs, ledger } = line;
  const metrics = completedMetrics(line["metrics"]);
  // Skip the `EventsMissed` lines of `rxraft events --json`. The `seq` of the node's next event reveals the same gap.
  if (line["type"] === "EventsMissed") return;
  if (isName(nodeId)) history.add(nodeId, line as unknown as Item, null);
  else if (isName(node) && isRecord(ledger)) history.ledgerOf(node)?.load(ledger);
  else if (isName(node) && isTime(timeMs) && (metrics === undefined || isMetrics(metrics)))
    history.add(node, completedItem(item), null, { timeMs, metrics });
  else throw new Error("it is not an event of rxraft");
}

function completedItem(item: unknown): Item {
  const isState = isRecord(item) && item["type"] === "CurrentState";
  return (isState ? { ...item, metrics: completedMetrics(item["metrics"]) } : item) as Item;
}
