import { OUTPUT_CLOSED } from "../../lib/cli/terminal.js";
import { type Configuration, configurationOf } from "../../lib/core/configuration.js";
import { ClientFixture, type CommandResult } from "../support/client-fixture.js";
import { eventually } from "../support/eventually.js";
import { HttpFixture } from "../support/http-fixture.js";

/** Nodes a, b and c serve HTTP. Nodes a and b report the members of the cluster. */
describe("rxraft events", () => {
  let command: ClientFixture;
  let nodes: Record<"a" | "b" | "c", HttpFixture>;
  let running: Promise<CommandResult>;
  const notes: string[] = [];
  let shown = "";
  const hostOf = (id: "a" | "b" | "c"): string => new URL(nodes[id].url("/")).host;
  const said = (text: string): Promise<void> => eventually(() => notes.some((note) => note.includes(text)));
  const showed = (text: string): Promise<void> => eventually(() => shown.includes(text));
  const lead = (id: "a" | "b" | "c", leaderId: string): void =>
    nodes[id].node.emit("NewLeader", { leaderId, previousLeaderId: null });

  /** Sets the members and their HTTP addresses on a and b. Node a also emits an event about the change. */
  const change = (index: number, members: Readonly<Record<string, string | null>>): void => {
    const configuration: Configuration = {
      ...configurationOf(Object.fromEntries(Object.keys(members).map((id) => [id, `h:${id}`]))),
      nodes: Object.fromEntries(
        Object.entries(members).map(([id, http]) => [
          id,
          { address: `h:${id}`, ...(http === null ? {} : { metadata: { http } }) },
        ]),
      ),
    };
    const membership = {
      effective: configuration,
      effectiveIndex: index,
      committed: configuration,
      committedIndex: index,
    };
    for (const id of ["a", "b"] as const) nodes[id].node.set({ nodeId: id, membership });
    nodes.a.node.emit("MembershipCommitted", { configuration, index });
  };
  const follow = async (flags: Parameters<ClientFixture["run"]>[3] = {}): Promise<void> => {
    running = command.run("events", [], [hostOf("a")], flags);
    await eventually(() => nodes.a.service.load.eventStreams === 1 && nodes.b.service.load.eventStreams === 1);
  };

  beforeEach(async () => {
    notes.length = 0;
    shown = "";
    command = new ClientFixture();
    command.onNote = (text) => notes.push(text);
    command.onOutput = (out) => (shown = out);
    const [a, b, c] = await Promise.all([
      HttpFixture.open({}, "a"),
      HttpFixture.open({}, "b"),
      HttpFixture.open({}, "c"),
    ]);
    nodes = { a, b, c };
    c.node.set({ nodeId: "c" });
    change(1, { a: hostOf("a"), b: hostOf("b") });
  });
  afterEach(async () => {
    command.interrupt.abort();
    await running;
    command.close();
    await Promise.all(Object.values(nodes).map((node) => node.close()));
  });

  it("finds all members from one endpoint; the exit code after Ctrl-C is 130", async () => {
    await follow();
    lead("b", "a");
    await showed("a leads");
    command.interrupt.abort("SIGINT");
    expect(await running).toMatchObject({
      code: 130,
      notes: [],
      out: expect.stringMatching(/^\S+ {2}b {2}NewLeader +term 1 {2}a leads\n$/),
    });
    await eventually(() => nodes.a.service.load.eventStreams === 0 && nodes.b.service.load.eventStreams === 0);
  });

  it("the exit code is 0 if the reader of the output closes the pipe", async () => {
    await follow();
    command.interrupt.abort(OUTPUT_CLOSED);
    expect((await running).code).toBe(0);
  });

  it("follows a joining node from its first event, and a leaving node until it stops", async () => {
    await follow({ type: ["NewLeader", "NodeStopped"] });
    lead("c", "nobody yet");
    change(2, { a: hostOf("a"), b: hostOf("b"), c: hostOf("c") });
    await said(`c joined the cluster; following it at ${hostOf("c")}`);
    await showed("nobody yet leads");
    change(3, { a: hostOf("a"), b: hostOf("b") });
    await said("c left the cluster; following it until it stops");
    nodes.c.node.emit("NodeStopped", { reason: "requested" });
    await showed("NodeStopped");
    await nodes.c.close();
    lead("a", "a");
    await showed("a leads");
    expect(notes).toHaveLength(2);
    expect(nodes.a.service.load.eventStreams + nodes.b.service.load.eventStreams).toBe(2);
  });

  it("does not follow a removed node that no longer answers", async () => {
    await follow();
    await nodes.b.close();
    await said("lost the connection to b: ");
    change(2, { a: hostOf("a") });
    await said("b left the cluster; it does not answer");
  });

  it("follows a node to its new address without duplicates", async () => {
    await follow({ type: ["NewLeader"] });
    lead("b", "x");
    await showed("x leads");
    await nodes.c.close();
    nodes.c = await HttpFixture.open({}, "b"); // the same run of b, at another address
    lead("c", "x");
    change(2, { a: hostOf("a"), b: hostOf("c") });
    await said(`b is at ${hostOf("c")} now`);
    lead("c", "y");
    await showed("y leads");
    expect(shown.match(/x leads/g)).toHaveLength(1);
  });

  it("shows what a node did while its connection was lost, even if it had shown no event before", async () => {
    await follow({ type: ["NewLeader"] });
    await nodes.b.close();
    await said("lost the connection to b: ");
    await nodes.c.close();
    nodes.c = await HttpFixture.open({}, "b");
    lead("c", "x");
    change(2, { a: hostOf("a"), b: hostOf("c") });
    await showed("x leads");
  });

  it("names a node without an HTTP address, and follows it once the address is known", async () => {
    change(2, { a: hostOf("a"), b: hostOf("b"), c: null });
    await follow();
    expect(notes).toEqual([
      "can't follow c: its HTTP address is unknown; add it to the configuration: rxraft member set-address c <host:port> --http <host:port>",
    ]);
    change(3, { a: hostOf("a"), b: hostOf("b"), c: hostOf("c") });
    await said("c joined the cluster; following it at");
  });

  it("filters the events itself if an older node doesn't know one of the kinds", async () => {
    await follow({ type: ["NewLeader", "KindOfANewerRelease"] });
    nodes.b.node.emit("LeaseChanged", { valid: true });
    lead("b", "x");
    await showed("x leads");
    expect([notes, shown.includes("LeaseChanged")]).toEqual([[], false]);
  });

  it("--node selects the nodes", async () => {
    running = command.run("events", [], [hostOf("a")], { node: ["a"] });
    await eventually(() => nodes.a.service.load.eventStreams === 1);
    change(2, { a: hostOf("a"), b: hostOf("b"), c: hostOf("c") });
    await showed("MembershipCommitted");
    lead("a", "b");
    await showed("b leads");
    expect([notes, nodes.b.service.load.eventStreams, nodes.c.service.load.eventStreams]).toEqual([[], 0, 0]);
  });

  it("--type and --all exclude each other", async () => {
    running = command.run("events", [], [hostOf("a")], { type: ["NewLeader"], all: true });
    expect(await running).toMatchObject({ code: 2, error: "--type and --all exclude each other" });
  });
});
