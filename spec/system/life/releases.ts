/** Turns a copy of `examples/orders` into the releases of a service. The second has a migration that adds `note`. */
import { appendFileSync, cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { transformSync } from "esbuild";
import { ATTACHMENTS } from "./attachments.js";

export type StateKind = "SQLite" | "a reducer with tables";

export const PAY_WITHIN_MS = 2_000;
/** The reducer of release 2 in the program of release 1, without a migration. */
export const CARELESS_RELEASE = 3;

/** @returns the server's script in each release. */
export function writeReleases(example: string, directory: string, kind: StateKind): string[] {
  return (kind === "SQLite" ? [0, 1] : [0, 1, 2, CARELESS_RELEASE]).map((version) => {
    const folder = join(directory, `release-${version}`);
    cpSync(example, folder, { recursive: true });
    makeObservable(folder);
    tunePipe(folder);
    addOwnOrders(folder);
    if (kind !== "SQLite") useReducer(folder, version);
    else if (version > 0) {
      addColumn(folder);
      addAttachments(folder);
    }
    return join(folder, "server.js");
  });
}

/** Lets pages see all orders and take locks. The schedule runs every second, and prints its slots. */
function makeObservable(folder: string): void {
  edit(folder, "orders.js", /newest: /, "all: ({ orm }) => orm.select().from(orders).orderBy(orders.id).all(), $&");
  edit(folder, "server.js", /queries: \[/, 'locks: true, $&"all", ');
  const job = 'db.dispatch(["purge"]).then(() => console.log(`slot ${slot.getTime()} attempt ${attempt}`))';
  edit(folder, "jobs.js", /"0 3 \* \* \*", .*"purge"\)/, `"* * * * * *", ({ slot, attempt }) => ${job}`);
}

/**
 * The receiver fails often, and the default backlog would reserve more than a third of a small disk. With batches of
 * one, the receiver sees the pipe's order across all users.
 */
function tunePipe(folder: string): void {
  edit(folder, "jobs.js", /maxBatch: \d+/, "maxBatch: 1, retryDelayMs: 50, maxBacklogBytes: 1 << 20");
}

/** The route `/mine` answers with the user's orders, from both `query` and `follow`. */
function addOwnOrders(folder: string): void {
  const query = "mine: ({ orm, user }) => orm.select().from(orders).where(eq(orders.user, user)).all()";
  edit(folder, "orders.js", /newest: /, `${query}, $&`);
  const route = `
    app.get("/mine", async ({ headers }) => {
      const call = ["mine", undefined, { user: userOf(headers) }];
      return { queried: await db.query(...call), followed: await firstValueFrom(db.follow(...call)) };
    });`;
  edit(folder, "server.js", /^/, 'import { firstValueFrom } from "rxjs";');
  edit(folder, "server.js", /app\.setErrorHandler/, `${route} $&`);
}

function useReducer(folder: string, version: number): void {
  const source = readFileSync(join(__dirname, "table-orders.ts"), "utf8").replace("../../../lib/index.js", "rxraft");
  writeFileSync(join(folder, "orders.js"), transformSync(source, { loader: "ts" }).code);
  const isCareless = version === CARELESS_RELEASE;
  const database = `
    import { openReplicated } from "rxraft";
    import { tableOrders } from "./orders.js";
    import { node } from "./settings.js";
    const program = tableOrders(${isCareless ? 1 : version}, ${PAY_WITHIN_MS}, ${isCareless});
    export const db = await openReplicated({ node, ...program });`;
  writeFileSync(join(folder, "database.js"), database);
  edit(folder, "jobs.js", /db, migrations/, "db");
  edit(folder, "server.js", /, sql: "write"/, "");
  edit(folder, "jobs.js", /^/, 'import { settledBy } from "./orders.js";');
  edit(folder, "jobs.js", /const settled = [^]*?sendAll\(settled\)/, "await sendAll(batch.flatMap(settledBy))");
}

function addColumn(folder: string): void {
  edit(folder, "schema.js", /item: text/, "note: text(), $&");
  edit(folder, "drizzle/meta/_journal.json", /\]\s*\}\s*$/, ', { "idx": 3, "tag": "0003_note" }$&');
  writeFileSync(join(folder, "drizzle/0003_note.sql"), "ALTER TABLE `orders` ADD `note` text;");
}

function addAttachments(folder: string): void {
  appendFileSync(join(folder, "drizzle/0003_note.sql"), ATTACHMENTS.table);
  edit(folder, "orders.js", /const transactions = \{/, `$& ${ATTACHMENTS.transactions}`);
  edit(folder, "server.js", /app\.setErrorHandler/, `${ATTACHMENTS.routes} $&`);
}

function edit(folder: string, file: string, old: RegExp, replacement: string): void {
  const text = readFileSync(join(folder, file), "utf8");
  expect(text).toMatch(old);
  writeFileSync(join(folder, file), text.replace(old, replacement));
}
