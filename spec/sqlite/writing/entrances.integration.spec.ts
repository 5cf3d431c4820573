import { openSession } from "../../../lib/index.js";
import { PROGRAM, texts } from "../databases.js";
import { clusters } from "../members.js";

describe("a call of a database", () => {
  const cluster = clusters();
  const open = async () => (await cluster("a")).open("a", PROGRAM);
  const callsIn = (calls: readonly (readonly unknown[])[]) =>
    calls.flatMap(([envelope]) => (envelope as { command?: unknown[] }).command ?? []);

  it("passes the tracer once", async () => {
    const db = await open();
    const traced: unknown[][] = [];
    db.node.internals.tracer = (command, options, next) => (traced.push([command]), next(command, options));
    expect(await db.run("add", "milk")).toBe(1);
    expect(callsIn(traced)).toEqual(["add", "milk"]);
  });

  it("runs as a transaction if a program proposes it to the node, with or without a session", async () => {
    const db = await open();
    await db.node.propose({ type: "plain", command: ["add", "plain"] });
    await (await openSession(db.node)).propose(["add", "in a session"]);
    expect(await db.read(texts)).toEqual(["plain", "in a session"]);
  });
});
