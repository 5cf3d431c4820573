// A member with default options, and very many idempotency keys.
import { openReplicated } from "rxraft";
import { openDatabase } from "rxraft/sqlite";
import { obey } from "../orders.js";
import { DATABASE, type Kind, PATIENT, REDUCER, write } from "./keyed-store.js";
import { type RecoveringSettings, startMember } from "./recovering-member.js";

export type KeyedOrders = typeof ORDERS;

const settings = JSON.parse(process.argv[2] ?? "") as RecoveringSettings & { readonly kind: Kind };
const { kind, node } = settings;
const { store, orders } = await startMember(settings, async () =>
  kind === "SQLite" ? await openDatabase({ ...DATABASE, node }) : await openReplicated({ ...REDUCER, node }),
);

const ORDERS = {
  ...orders,
  keys: () => store.metrics.value.application?.keys,
  count: () => store.query("count", undefined, PATIENT),
  write: ({ to, step }: { to: number; step: number }) => write(store, 0, to, step),

  /** Logs the end of minutes, as the leader does once a minute, until no key is left. */
  async expire() {
    for (let minute = 0; ORDERS.keys() !== 0; minute += 1)
      await store.node.propose({ type: "expire", format: 2, sessions: [], minute } as never);
  },
};

await obey(ORDERS);
