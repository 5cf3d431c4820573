// A member of `openDatabase` with default options, and very many timers. Each notes its number when it fires.
import { randomUUID } from "node:crypto";
import { waitFor } from "rxraft";
import { openDatabase, type TransactionContext } from "rxraft/sqlite";
import { obey } from "../orders.js";
import { PATIENT } from "./keyed-store.js";
import { type RecoveringSettings, startMember } from "./recovering-member.js";

export type SqlTimersOrders = typeof ORDERS;

interface Plan {
  readonly count: number;
  readonly firstTime: number;
  /** So many of the timers come first, at this rate. */
  readonly steady: { readonly count: number; readonly perSecond: number };
}

const STEP = 100;
const USERS = 1000;

const settings = JSON.parse(process.argv[2] ?? "") as RecoveringSettings;
const { store: db, orders } = await startMember(settings, () =>
  openDatabase({
    node: settings.node,
    migrations: ["CREATE TABLE fired (number INTEGER, time INTEGER)"],
    transactions: {
      plan({ at }: TransactionContext, first: number, plan: Plan) {
        for (let number = first; number < first + STEP; number += 1) {
          const time = timeOf(number, plan);
          at(`expire/${randomUUID()}`, time, ["note", number, time]);
        }
      },
      note: ({ sql }: TransactionContext, number: number, time: number) =>
        void sql`INSERT INTO fired VALUES (${number}, ${time})`,
    },
  }),
);

/** The other timers are scattered over one second. So they are set out of order, and many share their time. */
function timeOf(number: number, { firstTime, steady }: Plan): number {
  const steadyMs = Math.floor((1000 * Math.min(number, steady.count)) / steady.perSecond);
  return firstTime + steadyMs + (number < steady.count ? 0 : 1000 + ((number * 7919) % 1000));
}

const ORDERS = {
  ...orders,
  async plan(plan: Plan) {
    for (let first = 0; first < plan.count; first += STEP)
      await db.dispatch(["plan", first, plan], { user: `user-${(first / STEP) % USERS}` });
  },
  waiting: () => db.metrics.value.application?.timers,
  async whenFewer({ than }: { than: number }) {
    await waitFor(db.node, ({ application }) => (application?.timers ?? Infinity) < than, PATIENT);
  },
  /** `inOrder` counts the timers that come after their predecessor by time, and then by number. */
  fired: () =>
    db.read(
      (sql) =>
        sql<{ count: number; inOrder: number }>`
          SELECT count(*) AS count, sum(before.rowid IS NULL OR (this.time, this.number) > (before.time, before.number)) AS inOrder
          FROM fired AS this LEFT JOIN fired AS before ON before.rowid = this.rowid - 1`[0],
    ),
};

await obey(ORDERS);
