import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { ClientFixture, type CommandResult } from "../support/client-fixture.js";
import { useFakeTimers } from "../support/fake-timers.js";
import { eventually } from "../support/eventually.js";
import { HttpFixture } from "../support/http-fixture.js";
import { ask } from "../support/http-request.js";
import { KvCluster } from "../support/kv-cluster.js";
import { long } from "../support/long.js";

describe("rxraft watch", () => {
  let command: ClientFixture;
  let http: HttpFixture;
  let out: string;
  const put = (key: string, value: string): Promise<unknown> =>
    http.node.propose({ type: "put", key, value: Buffer.from(value) });
  const printed = (text: string): Promise<void> => eventually(() => out.includes(text));
  const interrupted = async (running: Promise<CommandResult>): Promise<CommandResult> => {
    command.interrupt.abort();
    return running;
  };
  beforeEach(async () => {
    [command, http, out] = [new ClientFixture(), await HttpFixture.open(), ""];
    command.onOutput = (text) => (out = text);
  });
  afterEach(async () => {
    jest.useRealTimers();
    command.close();
    await http.close();
  });

  it("prints the keys of the prefix and their changes, one line each, until Ctrl-C", async () => {
    await put("a+b/1", "two\nlines \u001b[31m");
    await put("a b/1", "other");
    const running = command.run("watch", ["a+b/"], [http.url("")]);
    await printed("listed");
    await http.node.propose({ type: "delete", key: "a+b/1" });
    await printed("delete");
    expect(await interrupted(running)).toMatchObject({
      code: 130,
      out: "reset\nput     1  a+b/1  two\\nlines \\u001b[31m\nlisted\ndelete  3  a+b/1\n",
      notes: [],
    });
  });

  it("--json prints each event with the exact bytes", async () => {
    await put("é", "\0\n");
    const running = command.run("watch", [], [http.url("")], { json: true });
    await printed("listed");
    const lines = (await interrupted(running)).out.trim().split("\n");
    expect(lines.map((line) => JSON.parse(line) as unknown)).toEqual([
      { type: "reset" },
      { type: "put", key: "é", revision: 1, bytes: 2, value: "AAo=" },
      { type: "listed" },
    ]);
  });

  it("reads no faster than its output is read", async () => {
    for (let i = 0; i < 30; i += 1) await put(`k${i}`, "x".repeat(1 << 20));
    command.whenWritten = () => new Promise(() => undefined);
    const running = command.run("watch", [], [http.url("")]);
    await eventually(() => out !== "" && http.service.ops.connections.responses.some((each) => each.writableNeedDrain));
    expect((await interrupted(running)).out).toBe("reset\n");
  });

  long(it)("goes on at a member that it has learned, without a gap and without listing again", async () => {
    const cluster = await KvCluster.open("abc");
    try {
      const running = command.run("watch", [], [cluster.url("a")], { json: true });
      await printed("listed");
      await cluster.server("a").stop();
      await eventually(() => ["b", "c"].includes(cluster.server("b").node.metrics.value.leaderId ?? ""));
      for (const key of ["x", "y"]) await ask(`${cluster.url("b")}/kv/${key}`, { method: "PUT" });
      await printed('"y"');
      const { out: lines, notes } = await interrupted(running);
      expect(lines.match(/(?<="(type|key)":")\w+/g)).toEqual(["reset", "listed", "put", "x", "put", "y"]);
      expect(notes).toEqual([expect.stringContaining("the node is shutting down"), "watching again"]);
    } finally {
      await cluster.close();
    }
  });

  it.each([
    [5_000, { "Rxraft-Pulse": "true" }],
    [40_000, {}],
  ])("leaves a frozen node after %d ms if it has answered with %j, and asks it last", async (silenceMs, headers) => {
    useFakeTimers();
    const frozen = createServer(({ url }, response) => {
      if (out !== "") return;
      if (url === "/members") response.end('{"effective":{"members":[]}}');
      else response.writeHead(200, headers).write("event: reset\ndata: {}\n\n");
    }).listen(0, "127.0.0.1");
    await once(frozen, "listening");
    const running = command.run("watch", [], [`127.0.0.1:${(frozen.address() as AddressInfo).port}`, http.url("")]);
    await printed("reset");
    await jest.advanceTimersByTimeAsync(silenceMs);
    await printed("listed");
    expect((await interrupted(running)).notes).toEqual([
      expect.stringContaining(`no data for ${silenceMs} ms`),
      "watching again",
    ]);
    frozen.close();
  });

  it("gives up if no node answers at first", async () => {
    const url = http.url("");
    await http.close();
    let now = 0;
    command.now = () => (now += 400);
    expect(await command.run("watch", [], [url], { timeoutS: 1 })).toMatchObject({ code: 3, out: "" });
  });

  it("refuses a prefix that no key can have", async () => {
    const result = await command.run("watch", ["\n"], [http.url("")]);
    expect(result).toMatchObject({ code: 2, error: "the prefix has control characters" });
  });
});
