// Each meter starts when it is called, and returns the function that reads it.
import { readFileSync } from "node:fs";
import { GCProfiler, getHeapSpaceStatistics, type HeapSpaceStatistics } from "node:v8";
import type Driver from "better-sqlite3";
import type { Breakdown, Counts } from "./costs.js";

/**
 * Counts the bytes that are allocated in the young generation, including those that a collection has removed since.
 * The other spaces grow in blocks whose sizes differ between runs.
 */
export function meterHeap(): () => number {
  const ifYoung = (space: string, bytes: number): number => (space.startsWith("new_") ? bytes : 0);
  const usedNow = (): number =>
    getHeapSpaceStatistics().reduce((sum, each) => sum + ifYoung(each.space_name, each.space_used_size), 0);
  const usedIn = (spaces: readonly HeapSpaceStatistics[]): number =>
    spaces.reduce((sum, each) => sum + ifYoung(each.spaceName, each.spaceUsedSize), 0);

  if (globalThis.gc === undefined) throw new Error("start Node.js with --expose-gc");
  globalThis.gc();
  const profiler = new GCProfiler();
  const usedAtStart = usedNow();
  profiler.start();
  return () => {
    let bytes = usedNow() - usedAtStart;
    for (const { beforeGC, afterGC } of profiler.stop().statistics)
      bytes += usedIn(beforeGC.heapSpaceStatistics) - usedIn(afterGC.heapSpaceStatistics);
    return bytes;
  };
}

/** Asks Linux, which also sees the reads and writes of SQLite. */
export function meterFiles(): () => Pick<Counts, "file calls" | "file bytes"> {
  const read = (): { calls: number; bytes: number } => {
    const text = readFileSync("/proc/thread-self/io", "utf8");
    const field = (name: string): number => Number(new RegExp(`${name}: (\\d+)`).exec(text)?.[1]);
    return { calls: field("syscr") + field("syscw"), bytes: field("wchar") };
  };
  const [first, start] = [read(), read()];
  const ownCalls = start.calls - first.calls;
  return () => {
    const { calls, bytes } = read();
    return { "file calls": calls - start.calls - ownCalls, "file bytes": bytes - start.bytes };
  };
}

/** Counts in the driver, by the text of the statement. Each reading begins a new count. A call of `exec` counts once. */
export function meterStatements(Database: typeof Driver): () => Breakdown {
  const runs = new Map<string, number>();
  const wrap = (instance: object, method: string): void => {
    const prototype = Object.getPrototypeOf(instance) as Record<string, unknown>;
    const original = prototype[method] as (...args: unknown[]) => unknown;
    prototype[method] = function (this: { readonly source?: string }, ...args: unknown[]): unknown {
      const text = this.source ?? String(args[0]);
      runs.set(text, (runs.get(text) ?? 0) + 1);
      return original.apply(this, args);
    };
  };
  const database = new Database(":memory:");
  for (const method of ["run", "get", "all", "iterate"]) wrap(database.prepare("SELECT 1"), method);
  wrap(database, "exec");
  database.close();
  return () => {
    const breakdown = Object.fromEntries(runs);
    runs.clear();
    return breakdown;
  };
}
