// Three members that do all their kinds of work on files, for a process under the permission model of Node.js.
import { join } from "node:path";
import { waitFor } from "rxraft";
import { opsHandler } from "rxraft/ops";
import { restoreBackup, saveBackup } from "rxraft/recovery";
import { type Context, openDatabase } from "rxraft/sqlite";

const { directory, peers, isolate } = JSON.parse(process.argv[2] ?? "") as {
  directory: string;
  peers: Record<string, string>;
  isolate: boolean;
};
const PATIENT = { timeoutMs: 300_000 };
const program = {
  migrations: ["CREATE TABLE notes (text)"],
  transactions: { add: ({ sql }: Context, bytes: number) => void sql`INSERT INTO notes VALUES (zeroblob(${bytes}))` },
  queries: { count: ({ sql }: Pick<Context, "sql">) => sql`SELECT 1 FROM notes`.length },
};
const open = (node: { id: string; peers: Record<string, string>; dataDir: string }) =>
  openDatabase({ ...program, node: { ...node, isolate, requestTimeoutMs: PATIENT.timeoutMs } });
const openMember = (id: string) => open({ id, peers, dataDir: join(directory, id) });

const [a, b, first] = await Promise.all([openMember("a"), openMember("b"), openMember("c")]);
await first.run("add", 10);
await first.stop();
await a.run("add", 20 << 20); // large enough for another process to work on the file
await a.run("add", 10);
for (const db of [a, b]) {
  await db.query("count");
  const { index } = (await db.node.takeSnapshot()).last;
  db.node.compactLog(index);
  await waitFor(db, ({ compacted }) => compacted.index >= index, PATIENT);
}

const c = await openMember("c");
await waitFor(c, ({ counters }) => counters.snapshotsReceived > 0, PATIENT);
console.log(`received ${await c.query("count")}`);

const request = { method: "POST", headers: { "content-type": "application/json" }, body: '{"shrink":true}' };
const ops = opsHandler(c, { authorize: () => "admin" });
console.log(`shrunk ${(await ops.fetch(new Request("http://127.0.0.1/snapshot", request))).status}`);

await saveBackup(c, join(directory, "backup"));
await Promise.all([a.stop(), b.stop(), c.stop()]);
const node = { id: "a", peers: { a: String(peers["a"]) }, dataDir: join(directory, "restored") };
await restoreBackup(join(directory, "backup"), node);
const restored = await open(node);
console.log(`restored ${await restored.query("count")}`);
await restored.stop();
