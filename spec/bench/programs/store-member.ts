// The process of a member that serves its store to clients. The state is the value that was written last.
import { once } from "node:events";
import { createServer } from "node:http";
import type * as Library from "../../../lib/index.js";
import type * as Ops from "../../../lib/ops/http/index.js";
import { entryPointIn } from "../../support/entry-points.js";
import { closedLoop, type LoadOrder, PAYLOAD_BYTES } from "../load.js";
import { obey } from "../orders.js";
import type { NodeOptions } from "./applications.js";

export interface StoreMemberTask {
  /** URL of the directory with the library's `index.js`. */
  readonly build: string;
  readonly node: NodeOptions;
  readonly port: number;
  readonly token: string;
}

export type StoreMemberOrders = typeof ORDERS;

const { build, node, port, token } = JSON.parse(process.argv[2] ?? "") as StoreMemberTask;
const { openReplicated } = (await import(`${build}index.js`)) as typeof Library;
const { bearerTokens, storeHandler } = (await import(entryPointIn(build, "rxraft/ops"))) as typeof Ops;

const store = await openReplicated({ node, reducer: (_: string, value: string) => value, initial: "0" });
const server = createServer(storeHandler(store, { authorize: bearerTokens({ write: token }) }));
await once(server.listen(port, "127.0.0.1"), "listening");

const VALUE = "v".repeat(PAYLOAD_BYTES);

const ORDERS = {
  /** Null unless this member leads. */
  leadersIndex() {
    const { leadership, committed } = store.metrics.value;
    return leadership?.established === true ? committed.index : null;
  },
  load: (order: LoadOrder) => closedLoop(order, () => store.dispatch(VALUE)),
};

await obey(ORDERS);
