/** After a change, run this here: npx drizzle-kit generate --dialect sqlite --schema schema.ts */
import { index, integer, sqliteTable, text } from "drizzle-orm/sqlite-core";

/** The one user of all requests without a login. */
export const GUEST = "guest";

export const orders = sqliteTable(
  "orders",
  {
    id: text().primaryKey(),
    number: integer().notNull(),
    item: text().notNull(),
    status: text({ enum: ["unpaid", "paid", "cancelled"] }).notNull(),
    placedAt: integer("placed_at").notNull(),
    user: text().notNull().default(GUEST),
  },
  (table) => [index("orders_by_time").on(table.placedAt), index("orders_by_number").on(table.number)],
);

export type Order = typeof orders.$inferSelect;

/** The open pages. */
export const tabs = sqliteTable("tabs", {
  client: integer().primaryKey(),
  user: text().notNull(),
});
