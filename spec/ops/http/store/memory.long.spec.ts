import { randomUUID } from "node:crypto";
import type { IncomingMessage } from "node:http";
import { buffer } from "node:stream/consumers";
import { connect } from "../../../../lib/remote/client/index.js";
import { msgpackCodec } from "../../../../lib/index.js";
import { Child } from "../../../support/child.js";
import { ask, begin } from "../../../support/http-request.js";
import { transpile } from "../../../support/transpile.js";

const codec = msgpackCodec<unknown>();
const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i));
/** Each of them has one byte on the wire, and 64 in memory. */
const emptyObjects = (length: number): unknown => new Array(length).fill({});

describe("a member with a heap of 256 MiB and the default limits", () => {
  let member: Child;
  let url: string;
  let before: { heap: number; all: number };
  const memory = async () => JSON.parse((await ask(`${url}/memory`)).slice(4)) as typeof before;
  const grown = async (kind: "heap" | "all"): Promise<number> => (await memory())[kind] - before[kind];
  const bodyOf = (...calls: object[]): string =>
    Buffer.from(codec.encode({ caller: { id: randomUUID(), owner: "test" }, calls })).toString("base64");
  const post = (token: string, body: string): Promise<IncomingMessage> =>
    begin(`${url}/calls`, { method: "POST", token, headers: { "Rxraft-Protocol": "1" }, body });
  const statusOf = async (token: string, body: string) => (await post(token, body)).resume().statusCode;

  beforeEach(async () => {
    const script = "spec/ops/http/store/small-member.ts";
    member = new Child(process.execPath, ["--max-old-space-size=256", "--expose-gc", transpile([script]).file(script)]);
    await member.printed(1);
    url = String(member.lines[0]);
    before = await memory();
  });

  // Whatever the others have done, the member serves a new user.
  afterEach(async () => {
    try {
      await using store = await connect<string[], string, number>(url, {
        token: "bob",
        state: false,
        timeoutMs: 60_000,
      });
      await store.dispatch("small", { lock: await store.lock("bob") });
    } finally {
      expect(await member.kill()).toMatchObject({ signal: "SIGKILL", stderr: "" });
    }
  });

  it("keeps few of the large results that one user's idle clients have had", async () => {
    const clients = await Promise.all(
      times(8, () => connect(url, { token: "eve", state: false, requestTimeoutMs: 60_000 })),
    );
    for (const client of clients) await Promise.all(times(30, () => client.dispatch("large")));
    expect(await grown("all")).toBeLessThan(25); // the results have 46 MiB, and the last answer may still be in memory
    await Promise.all(clients.map((client) => client.stop()));
  });

  it("keeps few of the exceptions that quote a user's long actions", async () => {
    await using client = await connect(url, { token: "eve", state: false, requestTimeoutMs: 60_000 });
    for (let i = 0; i < 40; i += 1)
      await expect(client.dispatch(String(i).padEnd(700_000))).rejects.toMatchObject({ name: "ActionRefusedError" });
    expect(await grown("heap")).toBeLessThan(18); // the messages have 27 MiB
  });

  it("refuses waits that carry something else", async () => {
    const wait = { type: "wait", name: "job", id: randomUUID(), index: 1, waitMs: 20_000, timeoutMs: 25_000 };
    const statuses = [750_000, 400_000, 2_000].map((count) =>
      statusOf("eve", bodyOf({ ...wait, more: emptyObjects(count) })),
    );
    expect(await Promise.all(statuses)).toEqual([413, 400, 400]);
  });

  it("counts the actions in progress as decoded, for each user and for all", async () => {
    const dispatch = {
      type: "dispatch",
      session: 1,
      secret: randomUUID(),
      ackedThrough: 0,
      isRenewing: true,
      limitMs: 10_000,
      leftMs: 10_000,
      version: 0,
      timeoutMs: 30_000,
    };
    const actions = ["slow", emptyObjects(200_000)].map((action) => codec.encode(action));
    const body = bodyOf(...actions.map((action, i) => ({ ...dispatch, sequence: i + 1, action })));
    /** Sends the requests at once, and waits until all but `admitted` are refused. The others stay in progress. */
    const flood = (tokens: string[], admitted: number): Promise<unknown[]> =>
      new Promise((resolve) => {
        const statuses: unknown[] = [];
        const note = (status: unknown) => statuses.push(status) === tokens.length - admitted && resolve([...statuses]);
        for (const token of tokens) statusOf(token, body).then(note, note);
      });
    expect(
      await flood(
        times(8, () => "eve"),
        1,
      ),
    ).toEqual(times(7, () => 503));
    expect(
      await flood(
        times(8, (i) => `user-${i}`),
        1,
      ),
    ).toEqual(times(7, () => 503));
    expect(await grown("heap")).toBeLessThan(70); // the actions have 195 MiB
  });

  it("takes an action of objects whose keys look like indexes", async () => {
    await using client = await connect(url, { token: "eve", state: false, requestTimeoutMs: 60_000 });
    expect(await client.dispatch(new Array(50_000).fill({ 999: 0 }))).toMatchObject({ value: 1 }); // 580 MiB as arrays
  });

  it("disconnects a user who reads neither streams nor answers, and not a slow reader", async () => {
    const stream = (token: string) => begin(`${url}/stream?id=${randomUUID()}&owner=test`, { token });
    const read = (token: string) => post(token, bodyOf({ type: "read", timeoutMs: 30_000 }));
    const slow = await read("ann");
    for (let i = 0; i < 32; i += 1) for (const open of [stream, read]) (await open("eve")).on("error", () => undefined);
    expect(await grown("all")).toBeLessThan(160); // the views have 214 MiB
    expect((await buffer(slow)).length).toBeGreaterThan(3_500_000);
  });
});
