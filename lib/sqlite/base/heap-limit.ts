import { getHeapStatistics } from "node:v8";

/**
 * The room for objects that live long. V8's own figure includes the young generation, which is most of a heap that
 * `--max-old-space-size` has made small.
 */
export function maxHeapBytes(): number {
  const flags = [process.env["NODE_OPTIONS"] ?? "", ...process.execArgv].join(" ");
  const oldMib = Number([...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1]);
  return Math.min(getHeapStatistics().heap_size_limit, oldMib > 0 ? oldMib * 2 ** 20 : Infinity);
}
