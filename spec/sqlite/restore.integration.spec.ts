import { createReadStream } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import Database from "better-sqlite3";
import { firstValueFrom } from "rxjs";
import type { Sql } from "../../lib/open/sqlite/index.js";
import { SqliteMachine } from "../../lib/sqlite/machine.js";
import { defined } from "../support/defined.js";
import { PROGRAM, texts } from "./databases.js";
import { clusters } from "./members.js";
import { scratchDirectories } from "./support.js";

describe("a snapshot that replaces a new member's wrong rows", () => {
  const cluster = clusters();
  const emptyDirectory = scratchDirectories();

  it("refreshes the followed queries, although it has the same index", async () => {
    const members = await cluster("a");
    const queries = { texts: ({ sql }: { sql: Sql }) => texts(sql) };
    // No entry may be applied between the copy and the restore. So the member makes no comparisons, and an earlier
    // run has made the migration.
    const open = () => members.open("a", { ...PROGRAM, queries }, { snapshotPolicy: null, compare: false });
    await (await open()).run("add", "first");
    const opening = jest.spyOn(SqliteMachine.prototype, "open");
    const store = await open();
    const machine = defined(opening.mock.contexts[0]) as SqliteMachine;
    opening.mockRestore();
    await store.run("execute", "UPDATE notes SET text = 'wrong'");
    const [answers, states]: [unknown[], unknown[]] = [[], []];
    store.follow("texts").subscribe((answer) => answers.push(answer));
    store.state.subscribe((state) => states.push(state));
    await firstValueFrom(store.follow("texts"));

    // A real leader sends such a snapshot only if a call comes between a member's start and its first comparison.
    const path = join(emptyDirectory(), "copy.sqlite");
    const { index } = machine.current.value;
    await writeFile(path, machine.snapshot());
    const copy = new Database(path).exec("UPDATE notes SET text = 'right'");
    const mark = copy.prepare("SELECT mark FROM raft").pluck().get() as string;
    copy.close();
    expect(machine.current.value.index).toBe(index);
    await machine.restore(createReadStream(path), mark);

    expect(answers).toEqual([["wrong"], ["right"]]);
    expect(states).toEqual([{ version: 1 }]);
  });
});
