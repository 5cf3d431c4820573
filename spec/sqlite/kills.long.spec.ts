import { dirname, join } from "node:path";
import Database from "better-sqlite3";
import { findFree } from "../../lib/cli/cluster.js";
import { Child } from "../support/child.js";
import { defined } from "../support/defined.js";
import { bundle } from "./bundle.js";
import { builtPackage, describeWithSqlite, scratchDirectories } from "./support.js";

const IDS = ["a", "b", "c"];
/** The nodes that are killed together, ten kills in all. */
const ROUNDS = [["a"], ["b"], ["c"], ["a", "b"], ["a", "b", "c"], ["b", "c"]];

describeWithSqlite("three processes with the SQLite example", () => {
  const [build, emptyDirectory] = [builtPackage(), scratchDirectories()];
  const runs: Child[] = [];
  afterAll(() => Promise.all(runs.map((run) => run.kill())));

  it("survive 50 kills under load with equal databases, and no row is lost or doubled", async () => {
    const script = await bundle(join(__dirname, "writer.ts"), build(), dirname(build()));
    const [directory, ports] = [emptyDirectory(), await findFree(IDS.length)];
    const peers = Object.fromEntries(IDS.map((id, at) => [id, `127.0.0.1:${ports[at] ?? 0}`]));
    const running = new Map<string, Child>();
    const start = (id: string): Child => {
      const node = { id, peers, dataDir: join(directory, id) };
      const run = Child.node(script, JSON.stringify({ node, run: runs.length }));
      runs.push(run);
      running.set(id, run);
      return run;
    };

    await Promise.all(IDS.map((id) => start(id).printed(1)));
    let kills = 0;
    for (let round = 0; kills < 50; round += 1) {
      const victims = defined(ROUNDS[round % ROUNDS.length]);
      for (const { signal, stderr } of await Promise.all(victims.map((id) => defined(running.get(id)).kill())))
        expect({ signal, stderr }).toEqual({ signal: "SIGKILL", stderr: "" });
      kills += victims.length;
      // One node writes again. The others may still be starting or catching up when the next kill hits them.
      await Promise.race(victims.map((id) => start(id).printed(1 + ((round * 37) % 100))));
    }

    for (const answer of ["idle", "caught up"]) await Promise.all([...running.values()].map((run) => ask(run, answer)));
    for (const run of running.values()) run.process.stdin.end();
    for (const run of running.values()) expect(await run.ended).toMatchObject({ code: 0, stderr: "" });

    const [rows = [], ...others] = IDS.map((id) => rowsOf(join(directory, id, "state/db.sqlite")));
    expect(others).toEqual([rows, rows]);
    const ids = new Map(rows.map(({ key, id }) => [key, id]));
    expect(ids.size).toBe(rows.length);
    const acknowledged = runs
      .flatMap(({ lines }) => lines.filter((line) => line.endsWith("]")))
      .map((line) => JSON.parse(line) as [string, number]);
    expect(acknowledged.length).toBeGreaterThan(1_000);
    expect(acknowledged.filter(([key, id]) => ids.get(key) !== id)).toEqual([]);
  });
});

/** Gives a writer its next line of input, and waits for the answer. */
async function ask(run: Child, answer: string): Promise<void> {
  run.process.stdin.write("\n");
  while (run.lines.at(-1) !== answer) {
    if (run.process.exitCode !== null) throw new Error(`a node has ended:\n${(await run.ended).stderr}`);
    await run.printed(run.lines.length + 1);
  }
}

function rowsOf(file: string): { id: number; key: string }[] {
  const db = new Database(file, { fileMustExist: true });
  try {
    expect(db.pragma("integrity_check", { simple: true })).toBe("ok");
    return db.prepare<[], { id: number; key: string }>("SELECT * FROM rows ORDER BY id").all();
  } finally {
    db.close();
  }
}
