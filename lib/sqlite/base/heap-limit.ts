import { totalmem } from "node:os";
import { getHeapStatistics } from "node:v8";

/**
 * The room for objects that live long. V8's own figure includes the young generation, which is most of a heap that
 * `--max-old-space-size` has made small. As in Node.js, the last value of a flag wins, and a percentage beats any size.
 */
export function maxHeapBytes(): number {
  const flags = [process.env["NODE_OPTIONS"] ?? "", ...process.execArgv].join(" ").replaceAll("_", "-");
  const valueOf = (flag: RegExp): number => Number([...flags.matchAll(flag)].at(-1)?.[1]);
  const share = valueOf(/--max-old-space-size-percentage[= "]+([^ "]+)/g) / 100;
  const oldBytes = share > 0 ? share * maxMemoryBytes() : valueOf(/-max-old-space-size="?([^ "]+)/g) * 2 ** 20;
  return Math.min(getHeapStatistics().heap_size_limit, oldBytes > 0 ? oldBytes : Infinity);
}

/** The memory of the container or the machine. Without a limit, `constrainedMemory` is 0, undefined or 2^64. */
export function maxMemoryBytes(): number {
  return Math.min(totalmem(), process.constrainedMemory() || Infinity);
}
