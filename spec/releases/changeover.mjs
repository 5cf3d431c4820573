// A cluster of each release that has `openSqlite` moves to this build and to `openDatabase`, under writes.
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { describe, test } from "node:test";
import { builtReleases, withDriver } from "./build-release.mjs";
import { freePorts, PATIENCE_MS, ROOT, scratch, until } from "./common.mjs";

const IDS = ["a", "b", "c"];
const migrations = ["CREATE TABLE notes (text TEXT)"];
const add = ({ sql }, text) => sql`INSERT INTO notes VALUES (${text})`;
const texts = (sql) => sql`SELECT text FROM notes`.map(({ text }) => text).sort();
const sqliteOf = (root) => createRequire(join(root, "package.json"))("rxraft/sqlite");

const LIMIT = { timeout: 5 * PATIENCE_MS };
const withSqlite = (await builtReleases()).filter(({ hasQueries }) => hasQueries);

describe("the changeover", { concurrency: true }, () => {
  for (const { release, root, hasDatabase } of withSqlite)
    test(
      `a cluster of ${release} upgrades, deletes a transaction and replaces a member, and no row is missing`,
      LIMIT,
      async (t) => {
        const [old, { openDatabase, openSqlite }] = [sqliteOf(withDriver(root)).openSqlite, sqliteOf(ROOT)];
        const peers = Object.fromEntries((await freePorts(3)).map((port, at) => [IDS[at], `127.0.0.1:${port}`]));
        const [directory, members, acknowledged, seen] = [scratch(), {}, [], new Set()];
        const reporter = { next: ({ type }) => seen.add(type) };
        t.after(() => Promise.all(Object.values(members).map((db) => db.stop())));

        async function start(id, open, transactions = { add, retired: add }) {
          await members[id]?.stop();
          const node = { id, peers, dataDir: join(directory, id), requestTimeoutMs: PATIENCE_MS, reporter };
          return (members[id] = await open({ node, migrations, transactions }));
        }
        const write = (id, name = "add") => members[id].run(name, `${acknowledged.push(`${acknowledged.length}`) - 1}`);
        async function restartUnderWrites(id, open, transactions) {
          let isRestarting = true;
          const writers = IDS.filter((other) => other !== id).map(async (other) => {
            while (isRestarting) await write(other);
          });
          const restart = start(id, open, transactions).then(() => write(id));
          await Promise.all([restart.finally(() => (isRestarting = false)), ...writers]);
        }

        await Promise.all(IDS.map((id) => start(id, old)));
        await write("a", "retired");
        await restartUnderWrites("a", openDatabase);
        await restartUnderWrites("b", openSqlite);
        const { index } = members.a.metrics.value.applied;
        await until("the mixed members are found equal", () => members.a.metrics.value.comparison?.equalIndex >= index);
        await restartUnderWrites("a", old);
        assert.ok(!seen.has("ChangedOver"));
        for (const id of IDS) await restartUnderWrites(id, openDatabase);
        await until("the cluster has changed over", () => seen.has("ChangedOver"));
        for (const id of IDS) await write(id);

        for (const id of IDS) await restartUnderWrites(id, openDatabase, { add });
        await members.c.stop();
        rmSync(join(directory, "c"), { recursive: true });
        await restartUnderWrites("c", openDatabase, { add });

        await assert.rejects(
          start("b", old).then((db) => db.read(texts)),
          hasDatabase
            ? { code: "RAFT_STORAGE", message: /to openDatabase, whose log openSqlite/ }
            : { code: "RAFT_OUTDATED" },
        );
        await start("b", openDatabase, { add });
        for (const id of IDS) assert.deepEqual(await members[id].read(texts), acknowledged.toSorted());
        assert.ok(!seen.has("StatesDiffer"));
      },
    );
});
