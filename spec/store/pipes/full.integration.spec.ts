import {
  ActionRefusedError,
  openSession,
  OverloadedError,
  type PipeContext,
  type PipeOptions,
  pipeTransitions,
} from "../../../lib/index.js";
import { d1Of, type QueryContext, type TransactionContext } from "../../../lib/open/sqlite/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { connect } from "../../../lib/remote/client/index.js";
import { requireCoordinationService } from "../../../lib/store/coordination/coordination-service.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { authorize, listen, TOKENS } from "../../support/served-store.js";
import { catchWarnings } from "../../support/warnings.js";
import {
  type Action,
  add,
  type Cluster,
  describeKinds,
  type Kind,
  type Member,
  numbers,
  openCluster,
  Receiver,
  type Value,
} from "./support.js";

const BOUND = 64 << 10;
const SMALL = { maxBacklogBytes: BOUND, maxRetryDelayMs: 1_000 };
const TEXT = "x".repeat(1_000);
/** Each is the name of a timer. */
const LETTERS = String.fromCodePoint(...Array.from({ length: 2_000 }, (_, at) => 0x4e00 + at));

const statusOf = ({ metrics }: Pick<Member, "metrics">) => defined(metrics.value.application?.pipes?.[0]);
const codesOf = ({ metrics }: Member) => metrics.value.problems.map(({ code }) => code);

let warnings: ReturnType<typeof catchWarnings>;
beforeEach(() => void (warnings = catchWarnings(/RXRAFT_PIPE_(BACKLOG|STUCK|OVERFLOW)/)));
afterEach(() => warnings[Symbol.dispose]());

/** Every member runs the pipe, whose receiver is down. */
async function openOutage(kind: Kind, options: PipeOptions = {}, ofCluster = {}) {
  const [cluster, receiver] = [await openCluster(kind, ofCluster), new Receiver()];
  const pipes = await receiver.pipeAll(cluster, { ...SMALL, ...options });
  await cluster.advance(500);
  receiver.isDown = () => true;
  async function repair() {
    receiver.isDown = () => false;
    await cluster.advance(20_000);
  }
  return { cluster, receiver, pipes, repair, [Symbol.asyncDispose]: () => cluster.close() };
}

/** Writes until even a short text is refused. Returns the acknowledged ones. */
async function fill(write: (text: string) => Promise<unknown>): Promise<string[]> {
  const written: string[] = [];
  for (const width of [1_000, 0])
    for (;;) {
      const text = String(written.length).padStart(width, "x");
      const error = await write(text).then(
        () => null,
        (error: unknown) => error,
      );
      if (error !== null) {
        expect(error).toBeInstanceOf(OverloadedError);
        break;
      }
      expect(written.push(text)).toBeLessThan(1_000);
    }
  return written;
}

async function fillThrough(cluster: Cluster, id = "a"): Promise<string[]> {
  const written = await fill((text) => add(cluster.member(id), text));
  await cluster.caughtUp();
  return written;
}

describeKinds("a full pipe", (kind, itShared) => {
  it("refuses actions on every member, after a critical problem, and loses none", async () => {
    await using world = await openOutage(kind);
    const { cluster, receiver } = world;
    const early = numbers(40, 1_000);
    await add(cluster.member("a"), ...early);
    await cluster.advance(1_500);
    for (const member of cluster.members)
      expect(member.metrics.value.problems).toContainEqual(
        expect.objectContaining({ code: "pipeFull", severity: "critical", subject: "hook" }),
      );
    const late = await fillThrough(cluster);
    expect(late).not.toEqual([]);
    for (const member of cluster.members) {
      const refused = add(member, "refused");
      await expect(refused).rejects.toThrow(OverloadedError);
      await expect(refused).rejects.toThrow(/pipe "hook".*raise maxBacklogBytes/);
    }
    await world.repair();
    await add(cluster.member("b"), "again");
    await cluster.advance(500);
    expect(receiver.distinct).toEqual(["(start)", ...early, ...late, "again"]);
    expect(cluster.members.flatMap(codesOf)).toEqual([]);
  });

  itShared("refuses a client over HTTP, a session of the application, and a proposal to the node", async () => {
    await using world = await openOutage(kind);
    const { cluster, receiver } = world;
    let closeServer = (): unknown => undefined;
    const { url } = await listen(storeHandler(cluster.member("b"), { authorize }), (close) => (closeServer = close));
    using _server = { [Symbol.dispose]: () => void closeServer() };
    await using client = await connect<unknown, Action>(url, { token: TOKENS.write });
    const session = await openSession(cluster.member("c"));
    await session.propose(["add", "of a session"]);
    const propose = (text: string) => cluster.member("a").node.propose({ type: "plain", command: ["add", text] });
    await propose("plain");
    const first = await client.dispatch(["add", "once"], { key: "k" });
    const written = await fill((text) => client.dispatch(["add", text]));
    await cluster.caughtUp();
    await expect(client.dispatch(["add", TEXT])).rejects.toThrow(/pipe "hook"/);
    await expect(session.propose(["add", TEXT])).rejects.toThrow(OverloadedError);
    await expect(propose(TEXT)).rejects.toThrow(OverloadedError);
    expect(await client.dispatch(["add", "once"], { key: "k" })).toEqual(first);
    await world.repair();
    expect(receiver.distinct).toEqual(["(start)", "of a session", "plain", "once", ...written]);
  });

  it("answers the repeat of an idempotency key on every member, and refuses a new key", async () => {
    await using world = await openOutage(kind);
    const { cluster } = world;
    const call = (member: Member, key: string) => member.dispatch(["add", TEXT], { key, user: "ann" });
    const first = await call(cluster.member("a"), "old");
    await fillThrough(cluster);
    for (const member of cluster.members) {
      expect(await call(member, "old")).toEqual(first);
      await expect(call(member, "new")).rejects.toThrow(OverloadedError);
    }
  });

  it("refuses an action that could never fit, and takes a smaller one", async () => {
    await using world = await openOutage(kind);
    const member = world.cluster.member("a");
    const refused = add(member, "x".repeat(BOUND / 4));
    await expect(refused).rejects.toThrow(OverloadedError);
    await expect(refused).rejects.toThrow(/never fits; raise maxBacklogBytes/);
    await add(member, "x".repeat(BOUND / 5));
    expect(codesOf(member)).toEqual([]);
  });

  it.each([
    ["small", "add", 500, 10],
    ["large", "add", 10, 12_000],
    ["refused", "refuse", 100, 10],
  ] as const)("is not overflowed by %s calls of all members at once", async (_, name, count, width) => {
    await using world = await openOutage(kind, { includeRefusals: true });
    const { cluster, receiver } = world;
    const calls = cluster.members.flatMap((member) =>
      numbers(count, width).map((text) => member.dispatch([name, text], { timeoutMs: 60_000 })),
    );
    const errors = (await Promise.allSettled(calls)).flatMap((each): unknown => ("reason" in each ? each.reason : []));
    const overloads = errors.filter((error) => !(error instanceof ActionRefusedError));
    expect(new Set(overloads.map((error) => (error as Error).constructor))).toEqual(new Set([OverloadedError]));
    await world.repair();
    expect(receiver.distinct).not.toContain("(overflow)");
    expect(receiver.distinct).toHaveLength(1 + calls.length - overloads.length);
  });

  it("takes more calls at once than its window, in their order", async () => {
    await using world = await openOutage(kind);
    const texts = numbers(200);
    await Promise.all(texts.map((text) => add(world.cluster.member("b"), text)));
    await world.repair();
    expect(world.receiver.distinct).toEqual(["(start)", ...texts]);
  });

  itShared("keeps that order if the pipe stops while calls wait", async () => {
    await using world = await openOutage(kind);
    const member = world.cluster.member("a");
    const calls = numbers(200).map((text) => add(member, text));
    void world.pipes[0]?.stop();
    await Promise.all([...calls, add(member, "last")]);
    await world.repair();
    expect(world.receiver.distinct).toEqual(["(start)", ...numbers(200), "last"]);
  });

  itShared("takes a proposal to the node as it is at the call, although it waits", async () => {
    await using world = await openOutage(kind);
    const command: ["add", string] = ["add", ""];
    const calls = numbers(200).map((text) => {
      command[1] = text;
      return world.cluster.member("a").node.propose({ type: "plain", command });
    });
    await Promise.all(calls);
    await world.repair();
    expect(world.receiver.distinct).toEqual(["(start)", ...numbers(200)]);
  });

  it("lets locks, reads and changes of the members go on", async () => {
    await using world = await openOutage(kind);
    const { cluster } = world;
    await fillThrough(cluster);
    const leader = await cluster.leader();
    const lock = await leader.lock("other");
    await expect(leader.dispatch(["add", TEXT], { lock })).rejects.toThrow(OverloadedError);
    await lock.release();
    expect(await leader.read()).toEqual(leader.state.value);
    const { id } = defined(cluster.members.find((member) => member !== leader)).node;
    await leader.node.changeMembership({ remove: [id] });
    expect(leader.metrics.value.membership.effective.voters).toHaveLength(2);
  });

  it("holds back timers, also on a leader that doesn't run it, and then fires them all", async () => {
    await using world = await openOutage(kind, { maxBatch: 100 });
    const { cluster, receiver, pipes } = world;
    const leader = await cluster.leader();
    await defined(pipes[cluster.members.indexOf(leader)]).stop();
    await cluster.advance(15_000);
    await leader.dispatch(["later", LETTERS]);
    await cluster.advance(20_000);
    expect(statusOf(leader)).toMatchObject({ missed: 0, backlogBytes: expect.closeTo(0.75 * BOUND, -4) });
    await world.repair();
    expect(receiver.distinct).toEqual(["(start)", LETTERS, ...LETTERS]);
  });

  it("holds back timers while a sole member stops and starts", async () => {
    await using world = await openOutage(kind, {}, { ids: ["a"] });
    const { cluster, receiver, pipes } = world;
    await cluster.member("a").dispatch(["later", LETTERS]);
    await cluster.advance(10_000);
    await defined(pipes[0]).stop();
    await cluster.advance(3_000);
    const member = await cluster.restart("a");
    await cluster.advance(3_000);
    receiver.pipe(member, SMALL);
    await world.repair();
    expect(receiver.distinct).toEqual(["(start)", LETTERS, ...LETTERS]);
  });

  it("leaves its last room to wills, and marks the gap if they need more", async () => {
    await using world = await openOutage(kind);
    const { cluster, receiver } = world;
    const [modest, greedy] = [await cluster.connect(), await cluster.connect()];
    for (const text of numbers(6)) await modest.dispatch(["bequeath", `will ${text}`]);
    for (const text of numbers(40, 200)) await greedy.dispatch(["bequeath", text]);
    const written = await fillThrough(cluster);
    await modest.stop();
    await cluster.advance(3_000);
    expect(statusOf(cluster.member("a"))).toMatchObject({ backlog: 46 + written.length + 6, missed: 0 });
    await greedy.stop();
    await cluster.advance(3_000);
    await world.repair();
    expect(receiver.distinct.slice(0, 2)).toEqual(["(start)", "(overflow)"]);
    expect(receiver.values.filter(({ origin }) => origin === "will")).toHaveLength(46);
  });

  itShared("is not guarded by a member that doesn't run it", async () => {
    await using world = await openOutage(kind);
    const { cluster, pipes } = world;
    await defined(pipes[2]).stop();
    await fillThrough(cluster);
    await add(cluster.member("c"), ...numbers(20, 1_000));
    await world.repair();
    expect(world.receiver.distinct[1]).toBe("(overflow)");
  });

  itShared("blocks nothing once it is retired, not even beside another pipe", async () => {
    await using world = await openOutage(kind);
    const [{ cluster, pipes }, healthy] = [world, new Receiver("healthy")];
    await fillThrough(cluster);
    await Promise.all(pipes.map((pipe) => pipe.stop()));
    await healthy.pipeAll(cluster, SMALL);
    await cluster.advance(10_000);
    const texts = numbers(30, 1_000);
    await add(cluster.member("a"), ...texts);
    await cluster.member("a").dispatch(["later", "t"]);
    await cluster.advance(5_500);
    expect(healthy.distinct).toEqual(["(start)", ...texts, "t", "t"]);
    expect(codesOf(cluster.member("a"))).not.toContain("pipeFull");
  });

  itShared("takes writes again with a larger bound, and keeps its backlog", async () => {
    await using world = await openOutage(kind);
    const { cluster, receiver, pipes } = world;
    const written = await fillThrough(cluster);
    for (const [at, member] of cluster.members.entries()) {
      await defined(pipes[at]).stop();
      receiver.pipe(member, { ...SMALL, maxBacklogBytes: 2 * BOUND });
    }
    await cluster.advance(1_000);
    await add(cluster.member("a"), TEXT);
    await world.repair();
    expect(receiver.distinct).toEqual(["(start)", ...written, TEXT]);
  });

  it("takes writes again after a reset", async () => {
    await using world = await openOutage(kind);
    const member = world.cluster.member("a");
    await fillThrough(world.cluster);
    const { pipes } = requireCoordinationService(member.node);
    await defined(pipes).reset("hook", { timeoutMs: 5_000, signal: undefined });
    await add(member, TEXT);
    await world.repair();
    expect(world.receiver.distinct).toEqual(["(start)", "(start)", TEXT]);
  });

  it("goes on after an upgrade, although the earlier release has overflowed it", async () => {
    await using world = await openOutage(kind, { onOverflow: "dropOldest" });
    const { cluster, receiver } = world;
    await add(cluster.member("a"), ...numbers(80, 1_000));
    for (const id of "abc") receiver.pipe(await cluster.restart(id), SMALL);
    await cluster.caughtUp();
    await expect(add(cluster.member("a"), "refused")).rejects.toThrow(OverloadedError);
    await world.repair();
    await add(cluster.member("a"), "again");
    await cluster.advance(500);
    expect([receiver.distinct[1], receiver.distinct.at(-1)]).toEqual(["(overflow)", "again"]);
  });
});

describeKinds("the consumer of a full pipe", (kind, itShared) => {
  type Work = (cluster: Cluster, member: Member, context: PipeContext) => Promise<unknown>;
  const NOTE: Action = ["add", "sent"];

  /** Once the pipe is full, the consumer does `work` for each action but its own. Returns what it has got. */
  async function drainWith(work: Work) {
    await using cluster = await openCluster(kind);
    const seen = new Map<string, string | undefined>();
    let isDown = true;
    for (const member of cluster.members) {
      const consume = async ([value]: readonly Value[], context: PipeContext) => {
        const { id, action, reason } = defined(value);
        if (isDown) throw new Error("the receiver is down");
        if (action !== undefined && !action[1].startsWith("sent")) await work(cluster, member, context);
        seen.set(id, action?.[1] ?? reason);
      };
      await pipeTransitions(member, "hook", consume, { ...SMALL, onError: () => undefined }).started;
    }
    const written = await fillThrough(cluster);
    isDown = false;
    await cluster.advance(30_000);
    return { written, seen: [...seen.values()] };
  }

  it.each<[string, Work]>([
    ["in its async context", (_, member) => Promise.resolve().then(() => member.dispatch(NOTE))],
    [
      "under its lock, through another member",
      (cluster, member, { lock }) =>
        defined(cluster.members.find((other) => other !== member)).dispatch(NOTE, { lock }),
    ],
    [
      "under a lock that it takes",
      async (_, member) => {
        await using lock = await member.lock("ledger");
        await member.dispatch(NOTE, { lock });
      },
    ],
  ])("may dispatch %s", async (_, work) => {
    const { written, seen } = await drainWith(work);
    expect(seen).toEqual(["start", ...written, ...written.map(() => "sent")]);
  });

  it("gets a marked gap if its own calls need more than the last room", async () => {
    let calls = 0;
    const { seen } = await drainWith(async (_, member) => {
      if ((calls += 1) === 1) await add(member, ...numbers(60).map(() => `sent ${TEXT}`));
    });
    expect(seen).toContain("overflow");
  });

  it("waits rather than overflow a pipe that is further behind", async () => {
    await using world = await openOutage(kind, {}, { ids: ["a"] });
    const member = world.cluster.member("a");
    let [isDown, sent] = [true, 0];
    async function consume([value]: readonly Value[]) {
      if (isDown) throw new Error("the receiver is down");
      if (value?.action === undefined || value.action[1].startsWith("sent")) return;
      await add(member, `sent ${TEXT}`);
      sent += 1;
    }
    await pipeTransitions(member, "mail", consume, { ...SMALL, onError: () => undefined }).started;
    const written = await fillThrough(world.cluster);
    isDown = false;
    await world.cluster.advance(10_000);
    expect(sent).toBeGreaterThan(0);
    expect(sent).toBeLessThan(written.length);
    await world.repair();
    expect(world.receiver.distinct.filter((text) => !text.startsWith("sent"))).toEqual(["(start)", ...written]);
    expect(sent).toBe(written.length);
  });

  itShared("is the only one: the consumer of another pipe waits like any caller", async () => {
    await using world = await openOutage(kind);
    const member = world.cluster.member("a");
    await fillThrough(world.cluster);
    const [errors, consume] = [
      [] as unknown[],
      ([value]: readonly { reason?: unknown }[]) => value?.reason && add(member, TEXT),
    ];
    pipeTransitions(member, "other", consume, { ...SMALL, onError: (error) => errors.push(error) });
    await world.cluster.advance(500);
    expect(errors[0]).toBeInstanceOf(OverloadedError);
    await world.repair();
    expect(world.receiver.distinct.at(-1)).toBe(TEXT);
  });
});

describe("a full pipe of a database", () => {
  const PROGRAM = {
    migrations: ["CREATE TABLE outbox (id INTEGER PRIMARY KEY, body TEXT); CREATE TABLE notes (text TEXT)"],
    transactions: {
      place({ sql }: TransactionContext, body: string) {
        const hasPipe = sql`SELECT 1 FROM sqlite_schema WHERE name GLOB 'raft_journal_*'`.length > 0;
        if (!hasPipe) sql`INSERT INTO outbox (body) VALUES (${body})`;
      },
      removeMessages: ({ sql }: TransactionContext, id: number) => void sql`DELETE FROM outbox WHERE id <= ${id}`,
      inflate: (_: TransactionContext, length: number) => "x".repeat(length),
      note({ sql }: TransactionContext, length: number) {
        sql`INSERT INTO notes VALUES ('')`;
        return "x".repeat(length);
      },
    },
    queries: {
      oldestMessages: ({ sql }: QueryContext) =>
        sql<{ id: number; body: string }>`SELECT * FROM outbox ORDER BY id LIMIT 2`,
    },
  };

  async function openStalled() {
    const cluster = await openTestDatabases(PROGRAM);
    await cluster.member("a").migrate(1);
    const hang = (_: unknown, { signal }: PipeContext) =>
      new Promise((resolve) => signal.addEventListener("abort", resolve));
    for (const db of cluster.members) await pipeTransitions(db, "hook", hang, SMALL).started;
    return cluster;
  }

  it("refuses `run` and plain SQL, whose statements take no room, and answers a SELECT", async () => {
    await using cluster = await openStalled();
    const db = cluster.member("a");
    const insert = (text: string) => d1Of(db).prepare("INSERT INTO notes VALUES (?)").bind(text).run();
    await insert("x".repeat(BOUND));
    await fill((text) => db.run("place", text));
    const inserted = await fill(insert);
    expect(await d1Of(db).prepare("SELECT count(*) AS count FROM notes").first("count")).toBe(1 + inserted.length);
  });

  it.each(["inflate", "note"] as const)("counts the results of `%s`, and rolls back what it refuses", async (name) => {
    await using cluster = await openStalled();
    await expect(cluster.member("a").run(name, BOUND)).rejects.toThrow(/never fits/);
    const calls = cluster.members.flatMap((db) => numbers(20).map(() => db.run(name, 10_000)));
    const accepted = (await Promise.allSettled(calls)).filter(({ status }) => status === "fulfilled").length;
    await cluster.advance(1_500);
    expect(accepted).toBeGreaterThan(1);
    expect(statusOf(cluster.member("a"))).toMatchObject({ backlog: accepted, missed: 0 });
    expect(await cluster.member("a").read((sql) => sql`SELECT 1 FROM notes`.length)).toBe(
      name === "note" ? accepted : 0,
    );
  });

  it("replaces an outbox, which its consumer empties", async () => {
    await using cluster = await openTestDatabases(PROGRAM);
    const [old, sent] = [numbers(5).map((text) => `old ${text}`), [] as string[]];
    for (const body of old) await cluster.member("a").run("place", body);
    let isDown = true;
    const send = async (body: string) => {
      if (isDown) throw new Error("the receiver is down");
      sent.push(body);
    };
    for (const db of cluster.members)
      await pipeTransitions(
        db,
        "webhook",
        async (batch) => {
          for (let rows; (rows = await db.query("oldestMessages")).length > 0;) {
            for (const { body } of rows) await send(body);
            await db.run("removeMessages", defined(rows.at(-1)).id);
          }
          for (const each of batch) if (each.transaction === "place") await send(each.action[1]);
        },
        { ...SMALL, onError: () => undefined },
      ).started;
    const written = await fill((text) => cluster.member("b").run("place", text));
    isDown = false;
    await cluster.advance(10_000);
    expect(sent).toEqual([...old, ...written]);
  });
});
