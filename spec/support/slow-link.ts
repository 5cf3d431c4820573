import type { Clock, MemoryNetwork } from "../../lib/index.js";

/** Lets entries and snapshots reach a member at this rate from each sender. Other messages overtake them, as they do over TCP. */
export function throttle(cluster: { network: MemoryNetwork; clock: Clock }, member: string, bytesPerSecond: number) {
  const { network, clock } = cluster;
  const links = new Map<string, number>();
  network.intercept((from, to, message) => {
    if (to !== member || (message.type !== "append" && message.type !== "installSnapshot")) return "deliver";
    const payloads = message.type === "append" ? message.entries.map(({ payload }) => payload) : [message.data];
    const bytes = payloads.reduce((sum, { length }) => sum + length, 0);
    const freeAt = Math.max(links.get(from) ?? 0, clock.now()) + (1_000 * bytes) / bytesPerSecond;
    links.set(from, freeAt);
    return { delayMs: freeAt - clock.now() };
  });
}
