/** Migrations as tools and people write them. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { Context, Sql } from "../../lib/open/sqlite/index.js";

/** What drizzle-kit 0.31.11 has generated: three tables, a column that becomes NOT NULL, then changes of two parents. */
const DRIZZLE = readdirSync(join(__dirname, "drizzle"))
  .sort()
  .map((name) => readFileSync(join(__dirname, "drizzle", name), "utf8"));

/** The pragmas are those of Prisma. */
const PRISMA = `
  -- RedefineTables
  PRAGMA defer_foreign_keys=ON; PRAGMA foreign_keys=OFF;
  CREATE TABLE "new_orders" ("id" INTEGER PRIMARY KEY, "user" INTEGER NOT NULL REFERENCES users ON DELETE CASCADE, "cents");
  INSERT INTO "new_orders" SELECT * FROM "orders"; DROP TABLE "orders"; ALTER TABLE "new_orders" RENAME TO "orders";
  PRAGMA foreign_key_check; PRAGMA foreign_keys=ON; PRAGMA defer_foreign_keys=OFF;`;

/** Each migration after the first rebuilds a table that has children. */
export const SHOP = {
  migrations: [...DRIZZLE, PRISMA],
  transactions: {
    buy({ sql }: Context, id: number) {
      sql`INSERT INTO users (id, name) VALUES (${id}, 'x')`;
      sql`INSERT INTO orders VALUES (${id}, ${id}, '5')`;
      sql`INSERT INTO items VALUES (${id}, ${id})`;
    },
    forget: ({ sql }: Context, id: number) => void sql`DELETE FROM users WHERE id = ${id}`,
  },
};

export const countsOfShop = (sql: Sql) =>
  [sql`SELECT * FROM users`, sql`SELECT * FROM orders`, sql`SELECT * FROM items`].map((rows) => rows.length);

/** Has a trigger, comments, and words in texts and names that look like the end of a statement. */
export const TANGLED = `
  CREATE TABLE users (name TEXT);; CREATE TABLE "end; log" ([commit;] DEFAULT 'DEFERRABLE INITIALLY DEFERRED; it''s'); -- one; two
  CREATE TRIGGER note AFTER INSERT ON users BEGIN
    SELECT CASE WHEN 1 THEN 2 END; /* ; END; */ INSERT INTO \`end; log\` VALUES (new.name);
  END; INSERT INTO "end; log" DEFAULT VALUES; CREATE TEMP TABLE own (n); DROP TABLE own /* open`;

export const logOfTangled = (sql: Sql) =>
  sql<{ text: string }>`SELECT [commit;] AS text FROM "end; log"`.map(({ text }) => text);
