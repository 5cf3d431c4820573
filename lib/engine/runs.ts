import { decodeCommitted } from "../base/formats.js";
import type { Codec, Committed } from "../base/ports.js";
import type { Entry, LogIndex, Term } from "../core/entry.js";
import type { BatchPart, Callers, Proposal } from "./calls/proposal.js";

/**
 * Committed commands of one term, with consecutive indexes. They reach the state machine in runs, so that the engine
 * does nothing for a single command. A node decodes each command once: those that it has proposed itself were decoded
 * before they entered the log, so their run only names their batch.
 */
export type Run<Batch = Callers> = EncodedRun | OwnRun<Batch>;

export interface EncodedRun {
  readonly index: LogIndex;
  readonly term: Term;
  readonly payloads: readonly Uint8Array[];
}

export interface OwnRun<Batch> extends BatchPart {
  readonly batch: Batch;
}

/** A batch that holds its decoded commands, by position. */
export interface DecodedBatch {
  readonly commands: readonly unknown[];
}

/**
 * Divides the commands among consecutive `entries` into runs.
 * @param appended this node's proposals, ordered by term and then by index.
 */
export function runsOf(entries: readonly Entry[], appended: Iterable<Proposal>): Run[] {
  const runs: Run[] = [];
  const from = entries[0]?.index ?? 0;
  const last = entries.at(-1);
  let next = 0;
  for (const { callers: batch, index, term, position, count: pending } of appended) {
    if (last === undefined || term > last.term || (term === last.term && index > last.index)) break;
    const start = Math.max(next, index - from);
    const count = countOfTerm(entries, start, index - from + pending, term);
    if (count === 0) continue;
    addEncodedRuns(runs, entries, next, start);
    runs.push({ index: from + start, term, batch, position: position + from + start - index, count });
    next = start + count;
  }
  addEncodedRuns(runs, entries, next, entries.length);
  return runs;
}

/** How many entries from `entries[start]` on, and before `entries[end]`, have this term. */
export function countOfTerm(entries: readonly Entry[], start: number, end: number, term: Term): number {
  if (entries[start]?.term !== term) return 0;
  let stop = Math.min(end, entries.length);
  while (stop > start && entries[stop - 1]?.term !== term) stop -= 1;
  return Math.max(0, stop - start);
}

function addEncodedRuns(runs: Run[], entries: readonly Entry[], start: number, end: number): void {
  let payloads: Uint8Array[] = [];
  for (let at = start; at < end; at += 1) {
    const { kind, index, term, payload } = entries[at] as Entry;
    if (kind !== "command") continue;
    const before = at > start ? entries[at - 1] : undefined;
    if (before?.kind === "command" && before.term === term) payloads.push(payload);
    else runs.push({ index, term, payloads: (payloads = [payload]) });
  }
}

export function lengthOf(run: Run<unknown>): number {
  return "payloads" in run ? run.payloads.length : run.count;
}

/** The batch for the state machine. */
export function commandsOf(runs: readonly Run<DecodedBatch>[], codec: Codec<unknown>): Committed<unknown>[] {
  const committed: Committed<unknown>[] = [];
  for (const run of runs) {
    const { term } = run;
    let { index } = run;
    if ("payloads" in run) {
      for (const payload of run.payloads)
        committed.push({ index, term, command: decodeCommitted(codec, payload, index++) });
    } else {
      const { commands } = run.batch;
      for (let at = run.position; at < run.position + run.count; at += 1)
        committed.push({ index: index++, term, command: commands[at] });
    }
  }
  return committed;
}
