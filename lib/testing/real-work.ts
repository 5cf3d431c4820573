import type { TestClock } from "./test-clock.js";

/**
 * How long work holds jumps back, in the cluster's time. That is one or two real seconds. What lasts longer is taken to
 * stay, like a new connection of a pool.
 */
const MAX_WORK_MS = 30 * 60_000;
/** The same for a request over a connection that was open before, whose beginning and end can't be seen. */
const MAX_REQUEST_MS = 5 * 60_000;

/** The cluster itself runs on immediates. Servers, and the streams of the console, are no work. */
const IGNORED = /Immediate|Server|TTY|PipeWrap/;

/**
 * Tells whether the application waits for something outside the test's clock, such as a file, a request or a real
 * timer. Each of them keeps the process alive, so Node.js lists it.
 */
export class RealWork {
  /** The number of each kind of resource that the process has without any work. */
  #idle = countResources();
  #busySince: number | null = null;

  constructor(private readonly clock: TestClock) {}

  isUnderWay(): boolean {
    const now = this.clock.now();
    const resources = countResources();
    const hasMore = [...resources].some(([kind, count]) => count > (this.#idle.get(kind) ?? 0));
    if (hasMore && now - (this.#busySince ??= now) < MAX_WORK_MS) return true;
    this.#idle = resources;
    this.#busySince = null;
    return resources.has("TCPSocketWrap") && this.clock.isCallerAwake && now - this.clock.firedAt < MAX_REQUEST_MS;
  }
}

function countResources(): Map<string, number> {
  const counts = new Map<string, number>();
  for (const kind of (process as Partial<NodeJS.Process>).getActiveResourcesInfo?.() ?? [])
    if (!IGNORED.test(kind)) counts.set(kind, (counts.get(kind) ?? 0) + 1);
  return counts;
}
