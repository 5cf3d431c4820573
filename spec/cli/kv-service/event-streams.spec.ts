import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { type SseMessage, SseParser } from "../../../lib/remote/watch/sse-parser.js";
import { expectAfter, useFakeTimers } from "../../support/fake-timers.js";
import { eventually } from "../../support/eventually.js";
import { HttpFixture, type RawClient } from "../../support/http-fixture.js";
import { ask } from "../../support/http-request.js";
import { long } from "../../support/long.js";
import { nextAccepted } from "../../node/transport/tcp/raw-peer.js";

describe("/events", () => {
  let http: HttpFixture;
  afterEach(() => {
    jest.useRealTimers();
    return http.close();
  });
  const subscribe = (path = "/events", headers = ""): RawClient =>
    http.raw(`GET ${path} HTTP/1.1\r\nHost: x\r\n${headers}\r\n`);
  const resume = (id: string, path?: string): RawClient => subscribe(path, `Last-Event-ID: ${id}\r\n`);
  const commit = (): void => http.node.emit("CommitAdvanced", { from: 0, to: { index: 1, term: 1 } });
  const lead = (leaderId: string): void => http.node.emit("NewLeader", { leaderId, previousLeaderId: null });

  it("sends each new event with its id, its kind and its JSON", async () => {
    http = await HttpFixture.open();
    commit();
    const client = subscribe();
    await client.saw("retry: 500");
    expect(client.received).toContain("Content-Type: text/event-stream");
    lead("a");
    await client.saw("run-1:2");
    expect(eventsIn(client)).toEqual([
      {
        id: "run-1:2",
        event: "NewLeader",
        data: expect.objectContaining({ type: "NewLeader", seq: 2, leaderId: "a", nodeId: "a" }),
      },
    ]);
  });

  it("?since=start begins with the oldest stored event", async () => {
    http = await HttpFixture.open();
    for (let i = 0; i < 3; i += 1) commit();
    const client = subscribe("/events?since=start");
    await client.saw("run-1:3");
    commit();
    await client.saw("run-1:4");
    expect(idsIn(client)).toEqual(["run-1:1", "run-1:2", "run-1:3", "run-1:4"]);
  });

  it("Last-Event-ID resumes without gaps and duplicates", async () => {
    http = await HttpFixture.open();
    for (let i = 0; i < 5; i += 1) commit();
    const client = resume("run-1:2");
    await client.saw("run-1:5");
    commit();
    await client.saw("run-1:6");
    expect(idsIn(client)).toEqual(["run-1:3", "run-1:4", "run-1:5", "run-1:6"]);
  });

  it("Last-Event-ID of an earlier run resumes at the first event of the current run", async () => {
    http = await HttpFixture.open();
    for (let i = 0; i < 2; i += 1) commit();
    const client = resume("run-0:700");
    await client.saw("run-1:2");
    expect(idsIn(client)).toEqual(["run-1:1", "run-1:2"]);
  });

  it("Last-Event-ID of an event that doesn't exist yet resumes with the next event", async () => {
    http = await HttpFixture.open();
    commit();
    const client = resume("run-1:99");
    await client.saw("retry");
    commit();
    await client.saw("run-1:2");
    expect(idsIn(client)).toEqual(["run-1:2"]);
  });

  it("reports the range of events that are no longer stored", async () => {
    http = await HttpFixture.open({ maxBufferedEvents: 4 });
    for (let i = 0; i < 10; i += 1) commit();
    const client = resume("run-1:3");
    await client.saw("run-1:10");
    expect(eventsIn(client)[0]).toEqual({
      id: "run-1:6",
      event: "EventsMissed",
      data: { type: "EventsMissed", runId: "run-1", nodeId: "a", from: 4, to: 6 },
    });
    expect(idsIn(client).slice(1)).toEqual(["run-1:7", "run-1:8", "run-1:9", "run-1:10"]);
  });

  it("?type= selects kinds of event", async () => {
    http = await HttpFixture.open();
    const client = subscribe("/events?type=NewLeader,LeaderLost&since=start");
    commit();
    lead("b");
    commit();
    http.node.emit("LeaderLost", { previousLeaderId: "b" });
    await client.saw("LeaderLost");
    expect(idsIn(client)).toEqual(["run-1:2", "run-1:4"]);
  });

  it("a heartbeat keeps the stream open and moves Last-Event-ID past events that the filter left out", async () => {
    useFakeTimers();
    http = await HttpFixture.open({ heartbeatMs: 5 });
    const accepted = nextAccepted();
    const client = subscribe("/events?type=NewLeader&since=start");
    commit();
    const [socket] = await Promise.all([accepted, client.saw("retry")]);
    const { bytesWritten } = socket;
    await expectAfter(5, () => socket.bytesWritten > bytesWritten);
    await client.saw(": heartbeat\nid: run-1:1\n\n");
    expect(eventsIn(client)).toEqual([]);
  });

  long(it)("a client that reads nothing is told which events it missed, and does not delay other clients", async () => {
    http = await HttpFixture.open({ maxBufferedEvents: 20 });
    const slow = await follow(http.url("/events"));
    const quick = await follow(http.url("/events"));
    slow.response.pause();
    const padding = "x".repeat(100_000);
    for (let i = 1; i <= 200; i += 1) {
      http.node.emit("MessageRejected", { from: null, reason: padding });
      if (i % 10 === 0) await quick.reached(i);
    }
    expect(quick.messages.map(({ id }) => Number(id.slice(6)))).toEqual(range(1, 200));
    slow.response.resume();
    await slow.reached(200);
    expect(slow.messages.length).toBeLessThan(200);
    // The received events and the missing ranges leave no gap.
    const covered = slow.messages.flatMap(({ event, id, data }) => {
      const { from, to } = JSON.parse(data) as { from: number; to: number };
      return event === "EventsMissed" ? range(from, to) : [Number(id.slice(6))];
    });
    expect(covered).toEqual(range(1, 200));
    slow.response.destroy();
    quick.response.destroy();
  });

  it("disconnects a client that stops reading", async () => {
    http = await HttpFixture.open({ heartbeatMs: 10, streamStallMs: 20 });
    const accepted = nextAccepted();
    const client = subscribe();
    const [socket] = await Promise.all([accepted, client.saw("retry")]);
    expect(socket.timeout).toBe(30); // no test can move this timer, and the server's general limit would fire later
    client.socket.pause();
    const padding = "x".repeat(100_000);
    for (let i = 0; i < 400; i += 1) http.node.emit("MessageRejected", { from: null, reason: padding });
    await eventually(() => http.service.load.eventStreams === 0);
  });

  it("refuses more event streams than the limit", async () => {
    http = await HttpFixture.open({ maxEventStreams: 1 });
    await subscribe().saw("retry");
    expect((await http.send("GET", "/events")).status).toBe(503);
  });

  it("begins a quiet stream with an id, from which a client resumes without a gap", async () => {
    http = await HttpFixture.open();
    commit();
    const quiet = subscribe("/events?type=NewLeader");
    await quiet.saw("retry");
    expect(quiet.received).toContain("id: run-1:1\nretry: 500\n\n");
    lead("b");
    const resumed = resume("run-1:1", "/events?type=NewLeader");
    await resumed.saw("run-1:2");
    expect(idsIn(resumed)).toEqual(["run-1:2"]);
  });

  it.each(["", "run-0:7"])("keeps the id %j of a client until it has the metrics", async (id) => {
    http = await HttpFixture.open();
    const client = resume(id, "/events?metrics=true");
    await client.saw("CurrentState");
    expect(client.received).toContain(`id: ${id}\nretry: 500\n\n`);
  });

  it("tells an EventSource beyond the limit to come back, but refuses a tool that also accepts JSON", async () => {
    http = await HttpFixture.open({ maxEventStreams: 1 });
    await subscribe().saw("retry");
    const headers = { Accept: "text/event-stream", "Last-Event-ID": "run-1:0" };
    expect(await ask(http.url("/events"), { headers })).toMatch(
      /^200 id: run-1:0\nretry: 5000\n\n: .*"overloaded".*\n\n$/,
    );
    expect(await ask(http.url("/events"), { headers: { Accept: "text/event-stream, application/json" } })).toMatch(
      /^503 /,
    );
    expect(await ask(http.url("/events?type=x"), { headers })).toMatch(/^400 /);
  });

  it("closes a stream when its client disconnects", async () => {
    http = await HttpFixture.open();
    const client = subscribe();
    await client.saw("retry");
    expect(http.service.load.eventStreams).toBe(1);
    client.socket.destroy();
    await eventually(() => http.service.load.eventStreams === 0);
    commit();
  });

  it("sends the last event of the node before the stream ends", async () => {
    http = await HttpFixture.open();
    const client = subscribe();
    await client.saw("retry");
    http.node.emit("NodeStopped", { reason: "requested" });
    await http.node.stop();
    expect(await client.closed()).toContain("event: NodeStopped");
  });

  it("close sends the remaining events, then ends the streams", async () => {
    http = await HttpFixture.open();
    const client = subscribe();
    await client.saw("retry");
    commit();
    await http.service.close(5000);
    expect(await client.closed()).toContain("run-1:1");
  });
});

interface Follower {
  readonly response: IncomingMessage;
  readonly messages: SseMessage[];
  reached(seq: number): Promise<void>;
}

async function follow(url: string): Promise<Follower> {
  const [response] = (await once(get(url, { agent: false }), "response")) as [IncomingMessage];
  const parser = new SseParser();
  const messages: SseMessage[] = [];
  response.setEncoding("utf8").on("error", () => undefined);
  response.on("data", (text: string) => messages.push(...parser.push(text)));
  return { response, messages, reached: (seq) => eventually(() => messages.at(-1)?.id === `run-1:${seq}`) };
}

interface Received {
  id: string;
  event: string;
  data: { from?: number; to?: number };
}

function eventsIn(client: RawClient): Received[] {
  // Without the headers of HTTP chunks, the pattern finds whole messages.
  const text = client.received.replace(/\r\n[0-9a-f]+\r\n/g, "");
  return [...text.matchAll(/id: (.*)\nevent: (.*)\ndata: (.*)\n\n/g)].map(([, id, event, data]) => ({
    id: id ?? "",
    event: event ?? "",
    data: JSON.parse(data ?? "") as Received["data"],
  }));
}

function idsIn(client: RawClient): string[] {
  return eventsIn(client).map(({ id }) => id);
}

function range(from: number, to: number): number[] {
  return Array.from({ length: to - from + 1 }, (_, i) => from + i);
}
