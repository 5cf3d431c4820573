/** Starts this process's member of the database. */
import { fileURLToPath } from "node:url";
import { drizzle } from "drizzle-orm/better-sqlite3";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { openDatabase } from "rxraft/sqlite";
import { queries, transactions } from "./orders.js";
import * as schema from "./schema.js";

const { NODE_ID: id = "solo", PEERS = `${id}=127.0.0.1:7501/8501`, RXRAFT_SECRET: secret } = process.env;
const dataDir = process.env.DATA_DIR ?? `./data/orders-${id}`;
const migrationsFolder = fileURLToPath(new URL("drizzle", import.meta.url));

const peers = Object.fromEntries(PEERS.split(",").map(parsePeer));
const own = peers[id];
if (own === undefined) throw new Error(`set NODE_ID to one of ${Object.keys(peers).join(", ")}`);
export const ownUrl = new URL(own.metadata.http);

export const db = await openDatabase({
  node: { id, peers, dataDir, secret },
  migrations: readMigrationFiles({ migrationsFolder }).map(({ sql }) => sql.join("")),
  timerMigrations: { 3: (action) => action }, // the pending timers stay as they are
  orm: (connection) => drizzle(connection, { schema }),
  transactions,
  queries,
  pureQueries: true, // they read only the database, their argument and their user
});

function parsePeer(text: string) {
  const [, name, host, raftPort, httpPort] = /^([^=]+)=(.+):(\d+)\/(\d+)$/.exec(text.trim()) ?? [];
  if (name === undefined) throw new Error(`PEERS has "${text}"; write each member as id=host:raftPort/httpPort`);
  return [name, { address: `${host}:${raftPort}`, metadata: { http: `http://${host}:${httpPort}/raft` } }] as const;
}
