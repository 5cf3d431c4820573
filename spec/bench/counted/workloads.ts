// The calls whose costs are counted. They are those of the timed parts, and use only public entry points.
import type * as Library from "../../../lib/index.js";
import type * as Sqlite from "../../../lib/open/sqlite/index.js";
import { PAYLOAD_BYTES } from "../load.js";
import { APPLICATIONS, type NodeOptions } from "../programs/applications.js";
import { anyId, callsOf, openLimiter, SHOP } from "../programs/workloads.js";

export interface CountedRow {
  readonly operation: "propose" | "dispatch" | "limiter" | "order" | "read";
  readonly place: "follower" | "spread";
  /** On all members together. */
  readonly callers: number;
  /** True if every member has a reporter, which ignores its events. */
  readonly hasListener?: boolean;
}

export interface Member {
  readonly metrics: { readonly value: { readonly role: string } };
  readonly call: () => Promise<unknown>;
}

export function usesSqlite(operation: CountedRow["operation"]): operation is "order" | "read" {
  return operation === "order" || operation === "read";
}

/** @param load loads an entry point of the measured build. */
export async function openMember(
  operation: CountedRow["operation"],
  load: (name: string) => unknown,
  options: NodeOptions,
): Promise<Member> {
  if (usesSqlite(operation)) {
    const store = await (load("rxraft/sqlite") as typeof Sqlite).openDatabase({ node: options, ...SHOP });
    return { metrics: store.metrics, call: callsOf(store, "orders")[operation === "order" ? "write" : "read"] };
  }
  const library = load("rxraft") as typeof Library;
  if (operation === "limiter") {
    const store = await openLimiter(library, options);
    return { metrics: store.metrics, call: callsOf(store, "limiter").write };
  }
  const { node, writer } = await APPLICATIONS[operation](library, options);
  const write = writer(PAYLOAD_BYTES);
  return { metrics: node.metrics, call: () => write(`key-${anyId()}`) };
}
