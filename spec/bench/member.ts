import { filter, firstValueFrom } from "rxjs";
import type * as Library from "../../lib/index.js";
import { closedLoop, idleMachine, PAYLOAD, type Load } from "./load.js";

/** The process of an application that runs a durable node. The callers are in the same process. */
export interface MemberTask {
  /** URL of the directory with the library's `index.js`. */
  readonly build: string;
  readonly id: string;
  readonly peers: Readonly<Record<string, string>>;
  readonly dataDir: string;
  readonly isolate?: boolean;
}

export type MemberOrder =
  { readonly type: "leads" } | { readonly type: "load"; readonly callers: number; readonly seconds: number };

/** The answer to `leads`, or to `load`. */
export type MemberAnswer = boolean | Load;

const { build, ...options } = JSON.parse(process.argv[2] ?? "") as MemberTask;
const { bytesCodec, openRaftNode } = (await import(`${build}index.js`)) as typeof Library;
const node = await openRaftNode<Uint8Array, undefined>({
  ...options,
  clusterId: "rxraft-bench",
  stateMachine: idleMachine(),
  commandCodec: bytesCodec,
});

async function obey(order: MemberOrder): Promise<MemberAnswer> {
  if (order.type === "leads") return node.metrics.value.leadership?.established === true;
  return closedLoop(order.callers, order.seconds, () => node.propose(PAYLOAD));
}

process.once("disconnect", () => process.exit());
process.on("message", (order: MemberOrder) => void obey(order).then((answer) => process.send?.(answer)));
await firstValueFrom(node.serverMetrics.pipe(filter(({ leaderId }) => leaderId !== null)));
process.send?.(true);
