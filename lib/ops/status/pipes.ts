/** What the dashboard and `rxraft status` show of pipes. */
import type { PipeStatus } from "../../core/application-events.js";
import { describeBytes } from "../../events/words.js";

/** What one member says. */
interface PipeReport {
  readonly applied: number | null;
  readonly pipes?: readonly PipeStatus[] | undefined;
}

/**
 * The pipes of the cluster, by name. Those that have started come from the member that has applied most. One that
 * waits is known only to the members that have asked for it, and an error only to those that have had it.
 */
export function pipesAmong(reports: readonly PipeReport[]): PipeStatus[] {
  // A member that has just started has not measured yet.
  const [furthest] = reports.toSorted(
    (a, b) => (b.applied ?? 0) - (a.applied ?? 0) || Number(b.pipes !== undefined) - Number(a.pipes !== undefined),
  );
  const all = reports.flatMap(({ pipes = [] }) => pipes);
  const waiting = all.filter(({ waitsFor }) => waitsFor !== null);
  const byName = new Map([...waiting, ...(furthest?.pipes ?? [])].map((pipe) => [pipe.name, pipe]));
  for (const { name, nextId, error } of all) {
    const pipe = byName.get(name);
    if (error !== undefined && pipe !== undefined && pipe.nextId === nextId) byName.set(name, { error, ...pipe });
  }
  return [...byName.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** The share of its bound that the backlog takes, from 0 to 1. */
export function fullnessOf({ backlogBytes, maxBacklogBytes }: PipeStatus): number {
  return maxBacklogBytes > 0 ? backlogBytes / maxBacklogBytes : 0;
}

/** "52 % of 64.0 MiB". */
export function describeFullness(pipe: PipeStatus): string {
  return `${Math.floor(100 * fullnessOf(pipe))} % of ${describeBytes(pipe.maxBacklogBytes)}`;
}
