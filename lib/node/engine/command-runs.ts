import { decodeCommitted } from "../../base/formats.js";
import type { Codec, Committed } from "../../base/ports.js";
import type { Entries } from "../../core/entries.js";
import type { LogIndex, Term } from "../../core/entry.js";
import { Run } from "../../core/run.js";
import { type BatchPart, type Callers, NO_CALLERS, type Proposal } from "./calls/proposal.js";

/**
 * Committed commands on their way to the state machine. A node decodes each command once. Those that it has proposed
 * itself were decoded before they entered the log, so their run only names their batch.
 */
export type CommandRun<Batch = Callers> = Run | OwnRun<Batch>;

export interface OwnRun<Batch> extends BatchPart {
  readonly batch: Batch;
}

/** A batch that holds its decoded commands, by position. */
export interface DecodedBatch {
  readonly commands: readonly unknown[];
}

/**
 * Leaves out the entries that are no commands, and finds this node's own commands among the others.
 * @param appended this node's proposals, ordered by term and then by index.
 */
export function commandRunsOf(entries: Entries, appended: Iterable<Proposal>): CommandRun[] {
  const runs: CommandRun[] = [];
  const { firstIndex, last } = entries;
  let next = firstIndex;
  const addEncoded = (end: LogIndex): void => {
    if (end > next)
      for (const run of entries.slice(next - firstIndex, end - firstIndex).runs)
        if (run.kind === "command") runs.push(run);
  };
  for (const { callers: batch, index: proposed, term, position, count: pending } of appended) {
    if (last === null || term > last.term || (term === last.term && proposed > last.index)) break;
    const index = Math.max(next, proposed);
    const count = countOfTerm(entries, index, proposed + pending, term);
    if (count === 0 || batch === NO_CALLERS || batch.endsAtCommit) continue;
    addEncoded(index);
    runs.push({ index, term, batch, position: position + index - proposed, count });
    next = index + count;
  }
  addEncoded(firstIndex + entries.length);
  return runs;
}

/** How many consecutive entries from index `start` on, and before index `end`, have this term. */
export function countOfTerm(entries: Entries, start: LogIndex, end: LogIndex, term: Term): number {
  let next = start;
  for (const run of entries.runs) {
    if (run.lastIndex < next) continue;
    if (run.index > next || run.term !== term || next >= end) break;
    next = run.lastIndex + 1;
  }
  return Math.max(0, Math.min(next, end) - start);
}

/** The batch for the state machine. */
export function commandsOf(runs: readonly CommandRun<DecodedBatch>[], codec: Codec<unknown>): Committed<unknown>[] {
  const committed: Committed<unknown>[] = [];
  for (const run of runs) {
    const { index, term, count } = run;
    if (run instanceof Run) {
      for (let at = 0; at < count; at += 1)
        committed.push({ index: index + at, term, command: decodeCommitted(codec, run.payloadAt(at), index + at) });
    } else {
      const { commands } = run.batch;
      for (let at = 0; at < count; at += 1)
        committed.push({ index: index + at, term, command: commands[run.position + at] });
    }
  }
  return committed;
}
