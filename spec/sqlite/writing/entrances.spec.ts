import { openSession } from "../../../lib/index.js";
import { Node } from "../../../lib/node/node.js";
import { DatabaseMember } from "../../../lib/sqlite/database-member.js";
import { PROGRAM, texts } from "../databases.js";
import { clusters } from "../members.js";
import { describeWithSqlite } from "../support.js";

describeWithSqlite("a call of a database", () => {
  const cluster = clusters();
  const open = async () => (await cluster("a")).open("a", PROGRAM);
  const callsIn = (calls: readonly (readonly unknown[])[]) =>
    calls.flatMap(([envelope]) => (envelope as { command?: unknown[] }).command ?? []);
  afterEach(() => jest.restoreAllMocks());

  it("goes from the store to the member without passing the node", async () => {
    const db = await open();
    await db.run("add", "opens the session");
    const { write } = DatabaseMember.prototype;
    const stacks: string[] = [];
    jest.spyOn(DatabaseMember.prototype, "write").mockImplementation(function (this: DatabaseMember, command, options) {
      if (callsIn([[command]]).length > 0) stacks.push(String(new Error().stack));
      return write.call(this, command, options);
    });
    await db.run("add", "straight");
    await db.node.propose({ type: "plain", command: ["add", "through the node"] });
    expect(stacks.map((stack) => stack.includes("Node.propose"))).toEqual([false, true]);
  });

  it.each(["the node", "its prototype"])("is seen by a program that has replaced propose on %s", async (owner) => {
    const db = await open();
    const propose = jest.fn(Node.prototype.propose);
    if (owner === "the node") db.node.propose = propose as never;
    else jest.spyOn(Node.prototype, "propose").mockImplementation(propose);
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
