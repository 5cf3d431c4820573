import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Child } from "../../support/child.js";
import { defined } from "../../support/defined.js";
import { Addresses } from "./addresses.js";
import { readDocuments } from "./markdown.js";
import { emptyProject } from "./user-project.js";

const { blocks } = defined(readDocuments().find(({ path }) => path === "docs/guides/development.md"));
const step = (name: string): string => defined(blocks.find(({ note }) => note === `step: ${name}`)).code;

describe("the guide on development", () => {
  let project: string;
  let db: string;
  beforeEach(async () => {
    project = await emptyProject();
    db = await new Addresses().translate(step("reloaded module"));
  });
  afterEach(() => rmSync(project, { recursive: true }));

  /** Saves the modules, runs `main`, and returns the lines that it prints. */
  async function run(modules: Record<string, string>, main: string): Promise<readonly string[]> {
    for (const [name, source] of Object.entries({ ...modules, main: `process.chdir(import.meta.dirname); ${main}` }))
      writeFileSync(join(project, `${name}.ts`), source);
    const ended = await Child.node(join(project, "main.ts")).ended;
    expect(ended).toMatchObject({ code: 0 });
    return ended.lines;
  }

  it("has a module whose edits take effect in the same process, also after a failed start", async () => {
    const modules = { db, failing: db.replace("NOT NULL", ""), edited: db.replace("${text}", "upper(${text})") };
    const main = `
      for (const file of ["./db.ts", "./failing.ts", "./edited.ts"])
        console.log(await import(file).then(({ db }) => db.run("add", "tea")).then(JSON.stringify, ({ name }) => name));
      await (await import("./edited.ts")).db.stop();`;
    expect(await run(modules, main)).toEqual(['[{"id":1,"text":"tea"}]', "ConfigError", '[{"id":2,"text":"TEA"}]']);
  });

  it("has a seed script that ends, and whose rows the server finds", async () => {
    await run({ db, seed: step("seed script") }, 'await import("./seed.ts")');
    const main = `
      const { db } = await import("./db.ts");
      for (const { text } of await db.read((sql) => sql\`SELECT text FROM todos\`)) console.log(text);
      await db.stop();`;
    expect(await run({}, main)).toEqual(["milk", "tea"]);
  });
});
