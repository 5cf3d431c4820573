import { join } from "node:path";
import Database from "better-sqlite3";
import { openDatabase } from "../../lib/open/sqlite/index.js";
import { scratchDirectories } from "./support.js";

describe("a start beside a SQLite viewer", () => {
  const emptyDirectory = scratchDirectories();

  it("fails with an error that names the file, and succeeds once the viewer is closed", async () => {
    const dataDir = emptyDirectory();
    const node = { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir, isolate: false };
    const open = () => openDatabase({ node, migrations: ["CREATE TABLE todos (text)"] });
    await using first = await open();
    await first.read((sql) => sql`SELECT * FROM todos`);
    await first.stop();

    const path = join(dataDir, "state", "db.sqlite");
    const viewer = new Database(path, { readonly: true });
    viewer.prepare("SELECT * FROM todos").all();
    await expect(open().finally(() => viewer.close())).rejects.toMatchObject({
      name: "SqliteError",
      code: "SQLITE_BUSY",
      message: expect.stringContaining(`another program has ${path} open`),
    });
    await using second = await open();
    expect(await second.read((sql) => sql`SELECT * FROM todos`)).toEqual([]);
  });
});
