import type { StreamItem } from "../../lib/events/buffer.js";

/** Returns items as short text: event 1 as `1`, the state after event 4 as `=4`, the missed events 2 to 3 as `!2-3`. */
export function written(items: readonly StreamItem[]): string {
  return items.map(writtenItem).join(" ");
}

export function writtenItem(item: StreamItem): string {
  switch (item.type) {
    case "EventsMissed":
      return `!${item.from}-${item.to}`;
    case "CurrentState":
      return `=${item.seq}`;
    default:
      return String(item.seq);
  }
}
