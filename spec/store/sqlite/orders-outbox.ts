/** The releases of the orders service that have an outbox: that of rxraft 0.3.0, and the one that changes over to a pipe. */
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { transformSync } from "esbuild";

/** spec/releases/build-release.mjs puts it there. */
const BUILD = resolve(process.env["RXRAFT_BUILDS"] ?? "", "63e16fed");
export const HAS_OLD_BUILD = existsSync(BUILD);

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

/** The receiver fails often, and for long. */
const SHORT_PAUSES = "{ retryDelayMs: 20, maxRetryDelayMs: 200 }";
const HASTY_OUTBOX: Edit = ["jobs.ts", "{ lock });\n  }\n}", `$&, ${SHORT_PAUSES}`];
const HASTY_PIPE: Edit = ["jobs.ts", "}),\n      ),", `$& ${SHORT_PAUSES}`];

/** Writes the folders `outbox`, which has its own rxraft, and `changeover` and `with-sql`, which use the project's. */
export function writeOutboxReleases(project: string): void {
  writeRelease(join(project, "outbox"), [HASTY_OUTBOX]);
  for (const name of ["package.json", "dist"])
    cpSync(join(BUILD, name), join(project, "outbox/node_modules/rxraft", name), { recursive: true });
  writeRelease(join(project, "changeover"), [...CHANGEOVER, HASTY_OUTBOX, HASTY_PIPE]);
  writeRelease(join(project, "with-sql"), [["server.ts", "inspect: true", '$&, sql: "write"']]);
}

function writeRelease(folder: string, edits: readonly Edit[]): void {
  cpSync(join(BUILD, "examples/orders"), folder, { recursive: true });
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
