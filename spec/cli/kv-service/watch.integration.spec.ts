import type { Socket } from "node:net";
import { DivergedError, OverloadedError, TimeoutError } from "../../../lib/base/errors.js";
import { bearerTokens } from "../../../lib/ops/http/access.js";
import { type HttpLimits, HttpService } from "../../../lib/cli/kv-service/http.js";
import { settled } from "../../../lib/testing/virtual-clock.js";
import { defined } from "../../support/defined.js";
import { FakeKvNode } from "../../support/fake-kv-node.js";
import { useFakeTimers } from "../../support/fake-timers.js";
import { eventually } from "../../support/eventually.js";
import { HttpFixture, refusal } from "../../support/http-fixture.js";
import { ask, begin } from "../../support/http-request.js";
import { KeyWatcher } from "../../support/key-watcher.js";
import { long } from "../../support/long.js";

const MIB = 1 << 20;

describe("GET /kv?watch", () => {
  let http: HttpFixture;
  const watchers: KeyWatcher[] = [];
  const open = async (limits: Partial<HttpLimits> = {}): Promise<void> => {
    http = await HttpFixture.open(limits);
  };
  const put = (key: string, value: string | Uint8Array = "v"): Promise<unknown> =>
    http.node.propose({ type: "put", key, value: Buffer.from(value) });
  const remove = (key: string): Promise<unknown> => http.node.propose({ type: "delete", key });
  const watch = async (query?: string): Promise<KeyWatcher> => {
    const watcher = new KeyWatcher(query);
    watchers.push(watcher);
    expect(await watcher.connect(http.url(""))).toBe(200);
    return watcher;
  };
  const listed = async (query?: string): Promise<KeyWatcher> => {
    const watcher = await watch(query);
    await watcher.saw("listed");
    return watcher;
  };
  const expectCopy = async (watcher: KeyWatcher): Promise<void> => {
    await put("~last");
    await eventually(() => watcher.isListed && watcher.copy.at(-1)?.key === "~last");
    expect(JSON.stringify(watcher.copy) === JSON.stringify(await watcher.listingAt(http.url("")))).toBe(true);
  };
  const endOf = async (watcher: KeyWatcher): Promise<unknown> => {
    await eventually(() => !watcher.isConnected);
    const { data } = defined(watcher.messages.find(({ event }) => event === "end"));
    return (JSON.parse(data) as { error: { code: string } }).error.code;
  };
  const isStuck = (): boolean => http.service.ops.connections.responses.some((each) => each.writableNeedDrain);
  afterEach(async () => {
    jest.useRealTimers();
    for (const watcher of watchers.splice(0)) watcher.close();
    await http.close();
    expect(http.errors).toEqual([]);
  });

  it("lists the keys of the prefix, and then sends each change once", async () => {
    await open();
    for (const key of ["a/2", "b", "a/1"]) await put(key, "hello");
    const watcher = await listed("prefix=a/&values=base64");
    await put("a/1", "");
    await put("b");
    await http.node.propose({ type: "delete", key: "a/1", expect: [1] });
    await remove("a/none");
    await remove("a/2");
    await watcher.saw("delete a/2");
    expect(watcher.messages.map(({ event, data }) => [event, JSON.parse(data) as unknown])).toEqual([
      ["reset", {}],
      ["put", { key: "a/1", revision: 3, bytes: 5, value: "aGVsbG8=" }],
      ["put", { key: "a/2", revision: 1, bytes: 5, value: "aGVsbG8=" }],
      ["listed", {}],
      ["put", { key: "a/1", revision: 4, bytes: 0, value: "" }],
      ["delete", { key: "a/2", revision: 8 }],
    ]);
  });

  it("leaves the values out unless they are asked for, as a listing does", async () => {
    await open();
    await put("a");
    expect((await listed("")).copy).toEqual([{ key: "a", revision: 1, bytes: 1 }]);
  });

  it("keeps keys and values as they were written, also when it resumes at each of them", async () => {
    await open();
    const keys = ["\uFEFFbom", "__proto__", 'a"\\b', "a\u2028b", " id: 1", "é", "e\u0301", "😀".repeat(256), "a+b%20&"];
    const bytes = Uint8Array.from({ length: MIB }, (_, i) => i);
    for (const [i, key] of keys.entries()) await put(key, i === 0 ? bytes : "\n\nevent: reset\r\ndata: {}\n\n");
    const watcher = await listed();
    expect(watcher.copy).toEqual(await watcher.listingAt(http.url("")));
    expect(watcher.copy.map(({ key }) => key)).toEqual(keys.toSorted());
    for (const [i, { id }] of watcher.messages.slice(0, -1).entries()) {
      const resumed = Object.assign(new KeyWatcher(), { lastEventId: id });
      watchers.push(resumed);
      await resumed.connect(http.url(""));
      await resumed.saw("listed");
      expect(resumed.lines).toEqual(watcher.lines.slice(i + 1));
    }
  });

  it("resumes with the changes that were made meanwhile", async () => {
    await open();
    await put("a");
    const watcher = await listed();
    watcher.close();
    await put("b");
    await remove("a");
    await watcher.connect(http.url(""));
    await watcher.saw("delete a");
    expect(watcher.lines).toEqual(["reset", "put a", "listed", "put b", "delete a"]);
  });

  it.each([
    [15, 1],
    [16, 2],
  ])("after %d MiB of changes, a watcher that returns has listed %d times", async (mib, resets) => {
    await open();
    await put("gone");
    const watcher = await listed("");
    watcher.close();
    await remove("gone");
    for (let i = 0; i < mib; i += 1) await put("a", new Uint8Array(MIB));
    await watcher.connect(http.url(""));
    await expectCopy(watcher);
    expect(watcher.lines.filter((line) => line === "reset")).toHaveLength(resets);
  });

  it("keeps the id of a quiet prefix within the history of a busy store", async () => {
    await open();
    const watcher = await listed("prefix=~");
    for (let i = 1; i <= 20; i += 1) {
      await put("busy", new Uint8Array(MIB));
      await eventually(() => watcher.lastEventId === `0.${i}.0`);
    }
    await watcher.connect(http.url(""));
    await expectCopy(watcher);
    expect(watcher.lines).toEqual(["reset", "listed", "put ~last"]);
  });

  it.each(["7.1.0", "0.99.0"])("lists again for the id %s, which is of another history", async (lastEventId) => {
    await open();
    await put("a");
    const watcher = await listed();
    watcher.lastEventId = lastEventId;
    await watcher.connect(http.url(""));
    await expectCopy(watcher);
    expect(watcher.lines).toEqual(["reset", "put a", "listed", "reset", "put a", "listed", "put ~last"]);
  });

  it("queues nothing for a reader that pauses, and lists again if the history has passed it", async () => {
    await open();
    const watcher = await listed();
    watcher.response?.pause();
    for (let i = 0; i < 60; i += 1) {
      await put(`k${i % 3}`, Buffer.alloc(MIB, i));
      await settled();
    }
    expect(defined(http.service.ops.connections.responses[0]).writableLength).toBeLessThan(1.5 * MIB);
    watcher.response?.resume();
    await expectCopy(watcher);
    expect(watcher.lines.lastIndexOf("reset")).toBeGreaterThan(0);
  });

  long(it)("follows the changes of listed keys while a slow reader is still listing", async () => {
    await open();
    for (let i = 10; i < 40; i += 1) await put(`k${i}`, new Uint8Array(MIB));
    const watcher = await watch();
    watcher.response?.pause();
    await eventually(isStuck);
    for (const key of ["k10", "k39"]) await remove(key);
    for (const key of ["a", "z"]) await put(key);
    watcher.response?.resume();
    await expectCopy(watcher);
    const lines = watcher.lines.filter((line) => !/^put [k~]/.test(line));
    expect(lines).toEqual(["reset", "delete k10", "put a", "put z", "listed"]);
  });

  it("counts a large value once, however many watchers read it", async () => {
    await open({ maxUnreadBytes: 3 * MIB });
    const all = await Promise.all(Array.from({ length: 8 }, () => listed()));
    await put("large", new Uint8Array(MIB));
    for (const watcher of all) await watcher.saw("put large");
    expect(all.filter(({ isConnected }) => isConnected)).toHaveLength(8);
  });

  it("disconnects the reader of the oldest unread value at maxUnreadBytes, and it can resume", async () => {
    await open({ maxUnreadBytes: 3 * MIB });
    const [slow, quick] = [await listed(), await listed("prefix=q&values=base64")];
    slow.response?.pause();
    for (let i = 0; i < 15; i += 1) await put("a", Buffer.alloc(MIB, i));
    await eventually(isStuck);
    for (let i = 0; http.service.load.eventStreams === 2; i += 1) {
      await put(`q${i}`, new Uint8Array(MIB));
      await quick.saw(`put q${i}`);
    }
    expect(quick.isConnected).toBe(true);
    await slow.connect(http.url(""));
    await expectCopy(slow);
  });

  it("gives a watch's socket the time limit of a stream", async () => {
    await open({ heartbeatMs: 700_000, streamStallMs: 9 });
    await listed();
    expect(http.service.ops.connections.responses.map(({ socket }) => (socket as Socket).timeout)).toEqual([700_009]);
  });

  it("gives the watches a quarter of the connections", async () => {
    await open({ maxConnections: 8 });
    const [first] = [await listed(), await listed()];
    expect(refusal(await http.send("GET", "/kv?watch"))).toMatchObject({ status: 503, code: "overloaded" });
    first.close();
    await eventually(() => http.service.load.eventStreams === 1);
    await listed();
  });

  it.each([
    ["GET", "/kv?watch&limit=1", "", 400, "bad_parameter"],
    ["GET", "/kv?watch=false", "", 400, "bad_parameter"],
    ["GET", "/kv?watch&values=text", "", 400, "bad_parameter"],
    ["GET", "/kv?watch&prefix=%0A", "", 400, "bad_parameter"],
    ["GET", "/kv?watch", "run-1:5", 400, "bad_last_event_id"],
    ["GET", "/kv/a?watch", "", 400, "bad_parameter"],
  ])("refuses %s %s with the id '%s'", async (method, path, id, status, code) => {
    await open();
    const reply = await http.send(method, path, { headers: { "Last-Event-ID": id } });
    expect(refusal(reply)).toMatchObject({ status, code });
  });

  it("opens no stream for HEAD", async () => {
    await open();
    expect((await http.send("HEAD", "/kv?watch")).status).toBe(405);
  });

  it("begins only on a node that is up to date", async () => {
    await open({ callTimeoutMs: 5_000 });
    http.node.failure = new TimeoutError("read", 5_000);
    expect(refusal(await http.send("GET", "/kv?watch"))).toMatchObject({ status: 504, code: "timeout" });
    expect(http.node.reads.map(({ consistency = "linearizable" }) => consistency)).toEqual(["linearizable"]);
  });

  it("tells an EventSource to come back after an outage, with its id, but refuses a wrong request", async () => {
    await open();
    http.node.failure = new TimeoutError("read", 5_000);
    const headers = { Accept: "text/event-stream", "Last-Event-ID": "0.0.0" };
    expect(await ask(http.url("/kv?watch"), { headers })).toMatch(
      /^200 id: 0.0.0\nretry: 1000\n\nid: 0.0.0\nevent: end\ndata: .*"timeout".*\n\n$/,
    );
    expect(await ask(http.url("/kv?watch&limit=1"), { headers })).toMatch(/^400 /);
  });

  it("sends a pulse every second to a watcher that asks for it", async () => {
    useFakeTimers();
    await open();
    const response = await begin(http.url("/kv?watch"), { headers: { "Rxraft-Pulse": "true" } });
    let text = "";
    response.on("data", (chunk) => (text += String(chunk)));
    await jest.advanceTimersByTimeAsync(3_000);
    await put("last");
    await eventually(() => text.includes("last"));
    expect([response.headers["rxraft-pulse"], text.match(/^:$/gm)?.length]).toEqual(["true", 3]);
    response.destroy();
  });

  it("ends when its node has lost the leader, but not when the node is only busy", async () => {
    useFakeTimers();
    await open();
    const watcher = await listed();
    http.node.failure = new OverloadedError("reads", 1, "retry later");
    await jest.advanceTimersByTimeAsync(1_000);
    expect(http.service.load.eventStreams).toBe(1);
    http.node.failure = new TimeoutError("read", 10_000);
    await jest.advanceTimersByTimeAsync(1_000);
    expect([await endOf(watcher), watcher.lastEventId]).toEqual(["timeout", "0.0.0"]);
  });

  it("makes the watchers of a diverged node list again", async () => {
    useFakeTimers();
    await open();
    const watcher = await listed();
    http.node.failure = Object.create(DivergedError.prototype) as Error;
    await jest.advanceTimersByTimeAsync(1_000);
    expect([await endOf(watcher), watcher.lastEventId]).toEqual(["diverged", ""]);
  });

  it("checks the leader once for all watchers, and not at all without one", async () => {
    useFakeTimers();
    await open();
    const both = [await listed(), await listed()];
    await jest.advanceTimersByTimeAsync(3_000);
    for (const watcher of both) watcher.close();
    await eventually(() => http.service.load.eventStreams === 0);
    await jest.advanceTimersByTimeAsync(3_000);
    expect([http.node.reads.length, jest.getTimerCount()]).toEqual([2 + 3, 0]);
  });

  it("never shows the empty store of a node that installs a snapshot", async () => {
    await open();
    await put("a");
    const watcher = await listed();
    const { machine } = http.node;
    const snapshot = machine.snapshot();
    // The machine is emptied just after the first read has been answered. The next read waits for the snapshot.
    const read = jest.spyOn(http.node, "read");
    read.mockImplementationOnce(async () => machine.reset() as never);
    read.mockImplementationOnce(() => machine.restore(snapshot) as never);
    expect((await listed()).lines).toEqual(["reset", "put a", "listed"]);
    expect([await endOf(watcher), watcher.lines]).toEqual(["restoring", ["reset", "put a", "listed", "end"]]);
  });

  it("ends at once when the node begins to stop", async () => {
    await open();
    const watcher = await listed();
    await http.service.drain(600_000);
    expect(await endOf(watcher)).toBe("not_running");
  });

  it("needs the role read, and ends at the next heartbeat when the token is withdrawn", async () => {
    useFakeTimers();
    await open();
    const token = "0123456789abcdef";
    let authorize = bearerTokens({ read: token });
    const node = new FakeKvNode();
    const service = new HttpService(node, { machine: node.machine, authorize: (request) => authorize(request) });
    const url = `http://127.0.0.1:${(await service.listen("127.0.0.1", 0)).port}/kv?watch`;
    expect(await ask(url)).toMatch(/^401 /);
    let text = "";
    (await begin(url, { token })).on("data", (chunk) => (text += String(chunk)));
    await eventually(() => text.includes("listed"));
    await jest.advanceTimersByTimeAsync(15_000);
    await eventually(() => text.includes(": heartbeat\nid: 0.0.0\n\n"));
    authorize = bearerTokens({});
    await jest.advanceTimersByTimeAsync(15_000);
    await eventually(() => text.includes('event: end\ndata: {"error":{"code":"unauthorized"'));
    jest.useRealTimers();
    await service.close(5_000);
  });
});
