// A member that kills itself before the given step on its files, while it receives or shrinks its database. It exits
// with 0 if the work has fewer steps.
import { once } from "node:events";
import fs from "node:fs";
import { createServer } from "node:http";
import { syncBuiltinESMExports } from "node:module";
import type { AddressInfo } from "node:net";
import { waitFor } from "rxraft";
import { opsHandler } from "rxraft/ops";
import { type DatabaseOptions, openDatabase } from "rxraft/sqlite";

const { node, migrations, work, step } = JSON.parse(process.argv[2] ?? "") as DatabaseOptions & {
  work: string;
  step: number;
};

let steps = 0;
for (const name of ["writeFileSync", "renameSync", "fsyncSync", "closeSync"] as const) {
  const original = fs[name] as (...args: unknown[]) => void;
  const watched = (...args: unknown[]): void => {
    const hasBegun = steps > 0 || String(args[0]).includes("draft-");
    if (hasBegun && steps++ === step) process.kill(process.pid, "SIGKILL");
    original(...args);
  };
  Object.assign(fs, { [name]: watched });
}
syncBuiltinESMExports();

const db = await openDatabase({ node, migrations, transactions: {} });
if (work === "transfer") await waitFor(db, ({ counters }) => counters.snapshotsReceived > 0, { timeoutMs: 300_000 });
else {
  await db.read();
  const server = createServer(opsHandler(db, { authorize: () => "admin" }));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: '{"shrink":true}' };
  const response = await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/snapshot`, request);
  if (!response.ok) throw new Error(await response.text());
}
process.exit(0);
