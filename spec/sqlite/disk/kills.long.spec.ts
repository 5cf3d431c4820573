import { readdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { Child } from "../../support/child.js";
import { bundle } from "../bundle.js";
import { clusters, dropLog } from "../members.js";
import { builtPackage } from "../support.js";
import { DOCS, rows } from "./support.js";

describe("a member that is killed at each step on its files", () => {
  const [build, cluster] = [builtPackage(), clusters()];

  it.each([
    ["transfer", ["draft", "nothing", "received"]],
    ["shrink", ["draft", "nothing"]],
  ])("loses nothing in a %s, and leaves no file behind", async (work, expectedLeftovers) => {
    const script = await bundle(join(__dirname, "killed-member.ts"), build(), dirname(build()));
    const members = await cluster("a", "b", "c");
    const [a, b, first] = await members.openAll(DOCS);
    await first.run("add", "first", 10);
    const sideFiles = () => readdirSync(dirname(members.fileOf("c"))).filter((name) => !name.startsWith("db.sqlite"));
    const leftovers = new Set<string>();
    for (let step = 0; ; step += 1) {
      await members.stop("c");
      await a.run("add", "gap", 100_000);
      await a.run("add", `step ${step}`, 100_000);
      await a.run("remove", "gap");
      if (work === "transfer") for (const db of [a, b]) await db.read().then(() => dropLog(db));
      const node = { ...members.nodeOf("c"), isolate: true };
      const { code, signal, stderr } = await Child.node(script, JSON.stringify({ ...DOCS, node, work, step })).ended;
      expect([signal ?? code, stderr]).toEqual([code === 0 ? 0 : "SIGKILL", ""]);
      leftovers.add(sideFiles()[0]?.split("-")[0] ?? "nothing");
      const c = await members.open("c", DOCS);
      expect([await c.read(rows), sideFiles()]).toEqual([await a.read(rows), []]);
      if (code === 0) break;
    }
    expect([...leftovers].sort()).toEqual(expectedLeftovers);
  });
});
