/**
 * A cron job on one of three processes, with a fenced SQLite store. The parent process plays the database server. It
 * delays the first write and kills its sender. The next leader repeats the slot, and the store refuses the late write.
 *
 * Only the parent opens the SQLite file. node-sqlite3-wasm locks the file with a directory that stays after `kill -9`,
 * and a new leader could not tell whether the owner of the lock is dead or only paused.
 *
 *   node examples/cron-job.ts
 *
 * Prints:
 *   … is killed while its report for … is on the way
 *   … writes the report for … with token …: stored
 *   … writes the report for … with token …: refused, because the token is old
 *   … goes on with the report for …
 */
import { fork } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import sqlite from "node-sqlite3-wasm";
import { onSchedule, openReplicated } from "rxraft";

const peers = { a: "127.0.0.1:7301", b: "127.0.0.1:7302", c: "127.0.0.1:7303" };
const databaseUrl = new URL("http://127.0.0.1:8300");

interface Report {
  readonly slot: string;
  readonly author: string;
  readonly token: number;
}

const [id, dataDir] = process.argv.slice(2);
if (id !== undefined && dataDir !== undefined) await runService(id, dataDir);
else await runParent();

/** One of the three processes. This is the part to copy into your service. */
async function runService(id: string, dataDir: string): Promise<void> {
  const store = await openReplicated({ node: { id, peers, dataDir }, reducer: (state: null) => state, initial: null });
  const job = onSchedule(
    store,
    "* * * * * *", // every second; "0 3 * * *" is every night
    async ({ slot, fencingToken, signal }) => {
      const url = new URL(`/${slot.toISOString()}/${id}/${fencingToken}`, databaseUrl);
      const response = await fetch(url, { method: "PUT", signal });
      if (!response.ok) throw new Error(`the database answered with status ${response.status}`);
    },
    { name: "report", handoverMs: 500 },
  );
  if (process.connected) await once(process, "disconnect");
  await job.stop();
  await store.stop();
}

/** Stores a report unless a later leader has written. The slot is the key, so a repeated slot adds no second row. */
function storeFenced(database: sqlite.Database, { slot, author, token }: Report): boolean {
  const { changes } = database.run(
    "INSERT OR REPLACE INTO reports SELECT ?1, ?2, ?3 WHERE NOT EXISTS (SELECT 1 FROM reports WHERE token > ?3)",
    [slot, author, token],
  );
  const outcome = changes > 0 ? "stored" : "refused, because the token is old";
  console.log(`${author} writes the report for ${slot} with token ${token}: ${outcome}`);
  return changes > 0;
}

async function runParent(): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), "cron-job-"));
  const database = new sqlite.Database(join(directory, "reports.db"));
  database.exec("CREATE TABLE reports (slot TEXT PRIMARY KEY, author TEXT, token INTEGER)");
  const server = createServer().listen(Number(databaseUrl.port), databaseUrl.hostname);
  const script = fileURLToPath(import.meta.url);
  const services = new Map(Object.keys(peers).map((id) => [id, fork(script, [id, join(directory, id)])]));
  const exits = [...services.values()].map((service) => once(service, "exit"));

  const delayed = await nextWrite(server);
  console.log(`${delayed.author} is killed while its report for ${delayed.slot} is on the way`);
  services.get(delayed.author)?.kill("SIGKILL");

  const repeated = await nextWrite(server);
  for (const write of [repeated, delayed]) write.response.writeHead(storeFenced(database, write) ? 204 : 409).end();

  const next = await nextWrite(server);
  console.log(`${next.author} goes on with the report for ${next.slot}`);

  for (const service of services.values()) if (service.connected) service.disconnect();
  await Promise.all(exits);
  server.close();
  database.close();
  rmSync(directory, { recursive: true });
}

async function nextWrite(server: Server): Promise<Report & { readonly response: ServerResponse }> {
  const [request, response] = (await once(server, "request")) as [IncomingMessage, ServerResponse];
  const [, slot = "", author = "", token] = (request.url ?? "").split("/");
  return { slot, author, token: Number(token), response };
}
