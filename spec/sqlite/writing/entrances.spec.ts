import { openSession } from "../../../lib/index.js";
import { Node } from "../../../lib/node/node.js";
import { PROGRAM, texts } from "../databases.js";
import { clusters } from "../members.js";
import { describeWithSqlite } from "../support.js";

describeWithSqlite("a call of a database", () => {
  const cluster = clusters();
  const open = async () => (await cluster("a")).database("a", PROGRAM);
  const callsIn = (calls: readonly (readonly unknown[])[]) =>
    calls.flatMap(([envelope]) => (envelope as { command?: unknown[] }).command ?? []);
  afterEach(() => jest.restoreAllMocks());

  it("goes from the store to the member without passing the node's propose", async () => {
    const db = await open();
    const propose = jest.spyOn(Node.prototype, "propose");
    expect(await db.run("add", "milk")).toBe(1);
    expect(callsIn(propose.mock.calls)).toEqual([]);
  });

  it("is seen by a program that has replaced the node's propose, as tracing does", async () => {
    const db = await open();
    const propose = jest.fn(db.node.propose.bind(db.node));
    db.node.propose = propose;
    expect(await db.run("add", "milk")).toBe(1);
    expect(callsIn(propose.mock.calls)).toEqual(["add", "milk"]);
  });

  it("runs as a transaction if a program proposes it to the node, with or without a session", async () => {
    const db = await open();
    await db.node.propose({ type: "plain", command: ["add", "plain"] });
    await (await openSession(db.node)).propose(["add", "in a session"]);
    expect(await db.read(texts)).toEqual(["plain", "in a session"]);
  });
});
