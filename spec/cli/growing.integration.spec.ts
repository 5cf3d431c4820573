/** The recipe "Grow from one member to three" of docs/operations/membership.md, with files, TCP and SQLite. */
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { ClientFlags } from "../../lib/cli/client-command.js";
import { waitFor } from "../../lib/index.js";
import { openDatabase } from "../../lib/open/sqlite/index.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { ClientFixture, type CommandResult } from "../support/client-fixture.js";
import { defined } from "../support/defined.js";
import { long, longButFirst } from "../support/long.js";
import { releasePorts, reservePorts } from "../support/ports.js";
import { catchWarnings } from "../support/warnings.js";

const IDS = ["a", "b", "c"];
const SECRET = "a secret that only the members of this test share";
const PATIENT = { timeoutMs: 200_000 };

describe("a sole member that is restarted with three peers", () => {
  const stops = new Map<string, () => Promise<void>>();
  let directory: string;
  let ports: number[];
  let fixture: ClientFixture;
  let warnings: Disposable;

  const httpPortOf = (id: string): number => defined(ports[3 + IDS.indexOf(id)]);
  const urlOf = (id: string): string => `http://127.0.0.1:${httpPortOf(id)}/raft`;
  const peerOf = (id: string): string => `${id}=127.0.0.1:${ports[IDS.indexOf(id)]}/${httpPortOf(id)}/raft`;
  const add = (ids: string[], flags: ClientFlags = {}, at = "a"): Promise<CommandResult> =>
    fixture.run("member add", ids, [urlOf(at)], flags);

  async function start(id: string, solePeer?: string) {
    const network =
      solePeer === undefined
        ? { peers: IDS.map(peerOf).join(), secret: SECRET, founding: "manual" as const }
        : { peers: solePeer };
    const db = await openDatabase({
      node: { id, dataDir: join(directory, id), requestTimeoutMs: PATIENT.timeoutMs, ...network },
      migrations: ["CREATE TABLE notes (text TEXT)"],
      transactions: { add: ({ sql }, text: string) => void sql`INSERT INTO notes VALUES (${text})` },
    });
    const server = createServer(opsHandler(db.node, { basePath: "/raft", authorize: () => "admin" }));
    stops.set(id, async () => {
      stops.delete(id);
      server.close().closeAllConnections();
      await db.stop();
    });
    await once(server.listen(httpPortOf(id), "127.0.0.1"), "listening");
    return db;
  }

  async function restartedFrom(solePeer: string): ReturnType<typeof start> {
    await (await start("a", solePeer)).run("add", "alone");
    await defined(stops.get("a"))();
    return start("a");
  }

  beforeEach(async () => {
    directory = mkdtempSync(join(tmpdir(), "rxraft-growing-"));
    ports = await reservePorts(7);
    fixture = new ClientFixture();
    warnings = catchWarnings(/`peers`/);
  });

  afterEach(async () => {
    fixture.close();
    await Promise.all([...stops.values()].map((stop) => stop()));
    warnings[Symbol.dispose]();
    releasePorts();
    rmSync(directory, { recursive: true });
  });

  longButFirst(it.each)([
    ["the same addresses", () => peerOf("a")],
    ["no HTTP address", () => `a=127.0.0.1:${ports[0]}`],
    ["other addresses", () => `a=127.0.0.1:${ports[6]}/${ports[6]}`],
  ])("grows by one command, and its data outlives it, if it began with %s", async (_, solePeer) => {
    await restartedFrom(solePeer());
    const [b, c] = await Promise.all([start("b"), start("c")]);
    expect((await add(["b", "c"], { wait: true })).out).toContain("b, c have caught up and are voters\nvoters a b c,");

    const { membership } = await waitFor(
      c.node,
      (metrics) => metrics.membership.committed.voters.length === 3,
      PATIENT,
    );
    expect(Object.values(membership.committed.nodes)).toMatchObject(
      IDS.map((id, at) => ({ address: `127.0.0.1:${ports[at]}`, metadata: { http: urlOf(id) } })),
    );
    const status = await fixture.run("status", [], [urlOf("c")], { json: true });
    expect(JSON.parse(status.out)).toMatchObject(IDS.map((id) => ({ id, reachable: true })));

    await defined(stops.get("a"))();
    await b.run("add", "together");
    expect(await c.read((sql) => sql`SELECT text FROM notes`)).toEqual([{ text: "alone" }, { text: "together" }]);
  });

  long(it)("keeps its quorum while the others are down, and the command can be repeated", async () => {
    const a = await restartedFrom(`a=127.0.0.1:${ports[0]}`);
    expect((await add(["b", "c"])).out).toContain("voters a, learners b c");
    await a.run("add", "without b and c");

    await start("b");
    let skippedMs = 0;
    fixture.now = () => performance.now() + skippedMs;
    fixture.onNote = (text) => void (text.startsWith("c  [") && (skippedMs += 600_000));
    expect(await add(["b", "c"], { wait: true })).toMatchObject({
      code: 3,
      error: expect.stringMatching(/^c has 0 of/),
    });
    expect(a.node.metrics.value.membership.effective).toMatchObject({ voters: ["a", "b"], learners: ["c"] });
    await a.run("add", "without c");

    fixture.onNote = () => undefined;
    await start("c");
    expect((await add(["b", "c"], { wait: true })).out).toContain("voters a b c,");
  });

  long(it)("adds nobody if the command is wrong", async () => {
    const a = await restartedFrom(peerOf("a"));
    await start("b");
    expect(await add(["b", "d"])).toMatchObject({
      code: 2,
      error: expect.stringContaining("d is not among the `peers` of a (a, b, c)"),
    });
    expect((await add(["b", "c"], {}, "b")).error).toContain("b is in no cluster yet");
    expect((await add(["b", "c"], { http: urlOf("b") })).error).toContain("--http is the address of one node");
    expect((await add(["b", "c", `127.0.0.1:${ports[2]}`])).error).toContain("give one id and its address");
    expect((await add(["a", "b"], { learner: true })).error).toContain("a is a member already");
    expect(a.node.metrics.value.membership.effective).toMatchObject({ voters: ["a"], learners: [] });
  });
});
