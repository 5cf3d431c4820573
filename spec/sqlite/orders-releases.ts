/** The releases of the orders service that its upgrades pass through, each in a folder of a user's project. */
import { appendFileSync, cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { transformSync } from "esbuild";

/** spec/releases/build-release.mjs puts them there. */
const BUILDS = {
  "0.3.0": resolve(process.env["RXRAFT_BUILDS"] ?? "", "63e16fed"),
  "0.4.0": resolve(process.env["RXRAFT_BUILDS"] ?? "", "2fe6aace"),
};
export const HAS_OLD_BUILDS = Object.values(BUILDS).every(existsSync);

type Edit = readonly [file: string, old: string, replacement: string];

/** The manual's recipe for the first deployment. The second one drops the outbox while this code still runs. */
const CHANGEOVER: readonly Edit[] = [
  [
    "orders.ts",
    "export const transactions",
    `const hasTable = (orm: Orm, pattern: string) =>
      orm.get(sql\`SELECT 1 FROM sqlite_schema WHERE name GLOB \${pattern}\`) !== undefined;
    $&`,
  ],
  ["orders.ts", "eq, lt", "$&, sql"],
  ["orders.ts", "orm.insert(outbox)", 'if (!hasTable(orm, "raft_journal_*")) $&'],
  ["orders.ts", "orm.select().from(outbox)", '!hasTable(orm, "outbox") ? undefined : $&'],
  ["orders.ts", "void {\n    settle(", "Order {\n    return settle("],
  ["jobs.ts", "filter, firstValueFrom", "concatMap, first, from, $&"],
  ["jobs.ts", "onSchedule, ", "$&pipeTransitions, "],
  [
    "jobs.ts",
    "export const purging",
    `export const piping = pipeTransitions(db, "webhook", (batch) =>
      from(batch).pipe(
        concatMap((t) => {
          if (t.reason === "start") return db.follow("nextMessage").pipe(first((message) => !message));
          const settles = t.transaction === "pay" || t.transaction === "cancel" || t.transaction === "expire";
          return settles && t.value ? callWebhook(t.value) : [];
        }),
      ),
    );
    $&`,
  ],
  ["server.ts", "delivering, ", "$&piping, "],
  ["server.ts", "delivering.stop(), ", "$&piping.stop(), "],
];

const WITH_SQL: Edit = ["server.ts", "inspect: true", '$&, sql: "write"'];

/** The receiver fails often, and for long. */
const SHORT_PAUSES = "{ retryDelayMs: 20, maxRetryDelayMs: 200 }";
const HASTY_OUTBOX: Edit = ["jobs.ts", "{ lock });\n  }\n}", `$&, ${SHORT_PAUSES}`];
const HASTY_PIPE: Edit = ["jobs.ts", "}),\n      ),", `$& ${SHORT_PAUSES}`];

/** Writes the folders `outbox` and `0.4.0`, which have their own rxraft. `changeover` and `with-sql` use the project's. */
export function writeEarlierReleases(project: string): void {
  writeWithOwnRxraft(BUILDS["0.3.0"], join(project, "outbox"), [HASTY_OUTBOX]);
  writeWithOwnRxraft(BUILDS["0.4.0"], join(project, "0.4.0"), []);
  writeRelease(BUILDS["0.3.0"], join(project, "changeover"), [...CHANGEOVER, HASTY_OUTBOX, HASTY_PIPE, WITH_SQL]);
  writeRelease(BUILDS["0.3.0"], join(project, "with-sql"), [WITH_SQL]);
}

/** Today's service with a date at which all orders have expired. A thread of the node would have the real date. */
export function writeAnHourLater(example: string): void {
  const folder = join(example, "../an-hour-later");
  cpSync(example, folder, { recursive: true });
  const code = "const { now } = Date; Date.now = () => now() + 3_600_000; node.isolate = false;";
  appendFileSync(join(folder, "settings.js"), code);
}

function writeWithOwnRxraft(build: string, folder: string, edits: readonly Edit[]): void {
  writeRelease(build, folder, edits);
  for (const name of ["package.json", "dist"])
    cpSync(join(build, name), join(folder, "node_modules/rxraft", name), { recursive: true });
}

function writeRelease(build: string, folder: string, edits: readonly Edit[]): void {
  cpSync(join(build, "examples/orders"), folder, { recursive: true });
  for (const name of readdirSync(folder).filter((each) => each.endsWith(".ts"))) {
    const path = join(folder, name);
    let text = readFileSync(path, "utf8");
    for (const [, old, replacement] of edits.filter(([file]) => file === name)) {
      expect(text).toContain(old);
      text = text.replace(old, replacement);
    }
    writeFileSync(path.replace(/ts$/, "js"), transformSync(text, { loader: "ts", target: "node20" }).code);
    rmSync(path);
  }
}
