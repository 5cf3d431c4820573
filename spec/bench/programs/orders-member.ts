// A member whose callers place orders in SQLite: two updates and an insert. The callers are in the same process.
import type * as Sqlite from "../../../lib/open/sqlite/index.js";
import { closedLoop, KEYS, type LoadOrder } from "../load.js";
import { obey } from "../orders.js";

export interface OrdersTask {
  /** URL of the directory with the library's `index.js`. */
  readonly build: string;
  readonly opener: "openDatabase" | "openSqlite";
  readonly node: Sqlite.DatabaseOptions["node"];
}

export type OrdersOrders = typeof ORDERS;

const SCHEMA = `
  CREATE TABLE stock (item INTEGER PRIMARY KEY, units INTEGER);
  CREATE TABLE customers (id INTEGER PRIMARY KEY, orders INTEGER);
  CREATE TABLE orders (id INTEGER PRIMARY KEY, customer INTEGER, item INTEGER, note TEXT);
  CREATE INDEX orders_of_customer ON orders (customer, id);
  WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < ${KEYS}) INSERT INTO stock SELECT i, 1000000 FROM n;
  INSERT INTO customers SELECT item, 0 FROM stock`;
const NOTE = "n".repeat(200);

const { build, opener, node } = JSON.parse(process.argv[2] ?? "") as OrdersTask;
const library = (await import(`${build}sqlite/index.js`)) as Record<typeof opener, typeof Sqlite.openDatabase>;
const db = await library[opener]({
  node,
  migrations: [SCHEMA],
  transactions: {
    place({ sql }, customer: number, item: number, note: string) {
      sql`UPDATE stock SET units = units - 1 WHERE item = ${item}`;
      sql`UPDATE customers SET orders = orders + 1 WHERE id = ${customer}`;
      return sql`INSERT INTO orders (customer, item, note) VALUES (${customer}, ${item}, ${note}) RETURNING id`[0];
    },
  },
});
const any = (): number => Math.floor(Math.random() * KEYS);

const ORDERS = {
  leads: () => db.metrics.value.leadership?.established === true,
  load: (order: LoadOrder) => closedLoop({ ...order, isApart: true }, () => db.run("place", any(), any(), NOTE)),
};

await obey(ORDERS);
