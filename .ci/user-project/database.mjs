import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { openDatabase } from "rxraft/sqlite";

const dataDir = mkdtempSync("data-");
const open = () =>
  openDatabase({
    node: { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir },
    migrations: ["CREATE TABLE notes (text TEXT)"],
    transactions: { add: ({ sql }, text) => void sql`INSERT INTO notes VALUES (${text})` },
  });

const first = await open();
await first.run("add", "in the snapshot");
await first.node.takeSnapshot();
await first.run("add", "in the log");
await first.stop();

const second = await open();
const texts = await second.read((sql) => sql`SELECT text FROM notes`.map(({ text }) => text));
await second.stop();
assert.deepEqual(texts, ["in the snapshot", "in the log"]);
console.log("passed");
