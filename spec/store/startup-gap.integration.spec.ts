import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { firstValueFrom, repeat, take } from "rxjs";
import { ConfigError, ofType, type RaftNode } from "../../lib/index.js";
import { StartupGap } from "../../lib/store/startup-gap.js";
import { recorded } from "../support/recorded.js";
import { StoreCluster } from "../support/store-cluster.js";
import { clusters, type Context } from "../sqlite/members.js";

describe("the transitions of a restarted reducer", () => {
  /** A follower has applied a word, and has stored its commit index. */
  async function afterOneWord() {
    const cluster = await StoreCluster.started();
    const [{ store: leader }, { id }] = [await cluster.leader(), await cluster.follower()];
    const write = (word: string) => cluster.run(leader.dispatch(word));
    const { index } = await write("old");
    await cluster.clock.advance(2_000);
    return { cluster, id, write, index };
  }

  test("begin with one snapshot for what it has caught up on after a crash, for all who subscribe together", async () => {
    const { cluster, id, write } = await afterOneWord();
    cluster.network.intercept((_from, _to, { type }) => (type === "appendReply" ? "drop" : "deliver"));
    const inFlight = (await cluster.leader()).store.dispatch("in flight");
    await cluster.clock.advance(10);
    cluster.crash(id);
    cluster.network.intercept(null);
    await cluster.run(inFlight);
    const { index } = await write("missed");
    const { store } = await cluster.start(id);
    const [plain, repeated] = [recorded(store.transitions), recorded(store.transitions.pipe(take(1), repeat(5)))];
    await cluster.run(store.dispatch("new"));
    const after = ["old", "in flight", "missed"];
    expect(plain.notes).toEqual([
      { id: String(index), index, origin: "snapshot", before: ["old"], after },
      expect.objectContaining({ action: "new", before: after }),
    ]);
    expect(repeated.notes).toEqual(plain.notes);
  });

  test("say how far the replay has gone after a crash, even in a quiet cluster", async () => {
    const { cluster, id, index } = await afterOneWord();
    cluster.crash(id);
    const { notes } = recorded((await cluster.start(id)).store.transitions);
    await cluster.clock.settle();
    expect(notes).toEqual([{ id: String(index), index, origin: "snapshot", before: ["old"], after: ["old"] }]);
  });

  test("still do so if the member was stopped once while it opened", async () => {
    const { cluster, id, index } = await afterOneWord();
    cluster.crash(id);
    let stopped!: Promise<void>;
    const onCreated = (node: Pick<RaftNode<never, unknown>, "events" | "stop">): void =>
      void node.events.pipe(ofType("NodeStarted")).subscribe(() => void (stopped = node.stop()));
    await cluster.start(id, { onCreated });
    await cluster.run(stopped);
    const { notes } = recorded((await cluster.start(id)).store.transitions);
    await cluster.clock.settle();
    expect(notes).toMatchObject([{ index, origin: "snapshot" }]);
  });

  test("have no snapshot for a subscriber that comes after a later action", async () => {
    const { cluster, id } = await afterOneWord();
    cluster.crash(id);
    const { store } = await cluster.start(id);
    await cluster.run(store.dispatch("unseen"));
    const { notes } = recorded(store.transitions);
    await cluster.run(store.dispatch("new"));
    expect(notes).toMatchObject([{ action: "new" }]);
  });

  test("have no snapshot after a clean stop, but the missed actions", async () => {
    const { cluster, id, write } = await afterOneWord();
    await cluster.run(cluster.member(id).store.stop());
    await write("missed");
    cluster.network.isolate(id);
    const { store } = await cluster.start(id);
    const { notes } = recorded(store.transitions);
    cluster.network.heal();
    await cluster.run(store.read());
    expect(notes).toMatchObject([{ action: "missed" }]);
  });

  test("begin with a snapshot for the actions that a clean stop has left committed, but not applied", async () => {
    const { cluster, id, write } = await afterOneWord();
    const { store: leader } = await cluster.leader();
    await cluster.run(cluster.member(id).store.stop());
    await cluster.run(Promise.all(Array.from({ length: 100 }, () => leader.dispatch("missed"))));
    const { index } = await write("last");
    cluster.network.isolate(id);
    const { store } = await cluster.start(id);
    store.transitions.subscribe(() => cluster.clock.block(1)); // so the member pauses between slices
    const stopped = firstValueFrom(store.transitions).then(() => store.node.stop());
    cluster.network.heal();
    await cluster.run(stopped);
    expect(store.state.value).not.toContain("last");
    const { notes } = recorded((await cluster.start(id)).store.transitions);
    await cluster.clock.settle();
    expect(notes).toMatchObject([{ index, origin: "snapshot", after: leader.state.value }]);
  });

  test("begin with the leader's snapshot, if a clean stop has left that stored, but not restored", async () => {
    const { cluster, id, write } = await afterOneWord();
    const { node } = (await cluster.leader()).store;
    cluster.network.isolate(id);
    const { index } = await write("missed");
    await cluster.run(node.takeSnapshot());
    node.compactLog(index);
    await cluster.clock.advance(500);
    const { store, storage } = cluster.member(id);
    const reading = jest.spyOn(storage, "readSnapshot").mockReturnValue(new Promise(() => undefined));
    cluster.network.heal();
    await cluster.until(() => reading.mock.calls.length > 0);
    await cluster.run(store.node.stop());
    const { notes } = recorded((await cluster.start(id)).store.transitions);
    await cluster.clock.settle();
    expect(notes).toMatchObject([{ index, origin: "snapshot", after: ["old", "missed"] }]);
  });
});

describe("the transitions of a member that applies entries before its program gets the store", () => {
  afterEach(() => jest.restoreAllMocks());

  test.each([
    ["have no snapshot for the entry with `initial`", [], false, ["dispatch"]],
    ["begin with a snapshot for an action", ["early"], false, ["snapshot", "dispatch"]],
    ["have no snapshot for a subscriber that comes late", ["early"], true, ["dispatch"]],
  ])("%s", async (_name, words, isLate, origins) => {
    const opened = jest.spyOn(StartupGap.prototype, "opened").mockReturnThis();
    const cluster = await StoreCluster.started();
    const { store } = cluster.member("a");
    await cluster.clock.advance(2_000);
    for (const word of words) await cluster.run(store.dispatch(word));
    for (const gap of opened.mock.contexts as StartupGap<unknown>[]) gap.mayExpire = isLate;
    const { notes } = recorded(store.transitions, ({ origin }) => origin);
    await cluster.run(store.dispatch("new"));
    expect(notes).toEqual(origins);
  });
});

describe("the transitions of a restarted database", () => {
  const cluster = clusters();
  const add = ({ sql }: Context) => void sql`INSERT INTO notes VALUES ('tea')`;
  const program = { migrations: ["CREATE TABLE notes (text)"], transactions: { add } };

  it("skip no transaction without a snapshot, if the member stops while it catches up", async () => {
    const members = await cluster("a", "b", "c");
    const [a, , c] = await members.openAll(program);
    await c.run("add");
    await members.stop("c");
    const written = await Promise.all(Array.from({ length: 500 }, () => a.dispatch(["add"])));
    const seen: { index: number; origin: string }[] = [];
    const behind = await members.open("c", program);
    behind.transitions.subscribe((transition) => seen.push(transition));
    await firstValueFrom(behind.transitions);
    await behind.node.stop();
    const db = await members.open("c", program);
    db.transitions.subscribe((transition) => seen.push(transition));
    await db.run("add");
    const skipped = written.filter(({ index }) => {
      const next = seen.find((transition) => transition.index >= index);
      return next?.index !== index && next?.origin !== "snapshot";
    });
    expect(skipped).toEqual([]);
  });

  it("begin with one snapshot after a crash", async () => {
    const members = await cluster("a");
    const first = await members.open("a", program);
    await first.run("add"); // the entries of the migration may follow the first call
    const { index } = await first.dispatch(["add"]);
    await members.stop("a");
    // A start takes back the mark of the clean stop, so this copy is what a crash would leave.
    const file = `${members.nodeOf("a").dataDir}/commit`;
    const clean = recorded((await members.open("a", program)).transitions);
    cpSync(file, `${file}.copy`);
    await members.stop("a");
    cpSync(`${file}.copy`, file);
    rmSync(`${file}.copy`);
    const db = await members.open("a", program);
    const { notes } = recorded(db.transitions);
    await db.run("add");
    expect(clean.notes).toEqual(["complete"]);
    expect(notes).toEqual([
      { id: String(index), index, origin: "snapshot" },
      expect.objectContaining({ action: ["add"] }),
    ]);
  });
});

describe("the transitions of a database after an open that has failed", () => {
  const cluster = clusters();
  const add = ({ sql }: Context) => void sql`INSERT INTO notes VALUES ('tea')`;
  const program = { migrations: ["CREATE TABLE notes (text)", "CREATE TABLE tags (name)"], transactions: { add } };
  const wrong = { ...program, migrations: program.migrations.toReversed() };

  it.each([false, true])("begin with a snapshot only if a crash came before it (isolate: %p)", async (isolate) => {
    const members = await cluster("a");
    const originsAfterFailure = async (): Promise<unknown[]> => {
      await expect(members.open("a", wrong, { isolate })).rejects.toThrow(ConfigError);
      const db = await members.open("a", program, { isolate });
      const { notes } = recorded(db.transitions, ({ origin }) => origin);
      await db.run("add");
      return notes;
    };
    await (await members.open("a", program)).run("add");
    await members.open("a", program);
    const file = `${members.nodeOf("a").dataDir}/commit`;
    const ofCrash = readFileSync(file);
    await members.stop("a");
    writeFileSync(file, ofCrash);
    expect(await originsAfterFailure()).toEqual(["snapshot", "dispatch"]);
    expect(await originsAfterFailure()).toEqual(["dispatch"]);
  });
});
