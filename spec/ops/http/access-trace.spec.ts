import { once } from "node:events";
import { createServer, type IncomingMessage, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { Subject } from "rxjs";
import { type AccessLine, accessLines } from "../../../lib/cli/serve-access-log.js";
import {
  type AccessRecord,
  bearerTokens,
  opsHandler,
  type OpsOptions,
  type OpsRequest,
} from "../../../lib/ops/http/index.js";
import { FakeKvNode } from "../../support/fake-kv-node.js";
import { useFakeTimers } from "../../support/fake-timers.js";
import { eventually } from "../../support/eventually.js";
import { ask, begin } from "../../support/http-request.js";

const TOKENS = { read: "read-0123456789abcdef", admin: "admin-0123456789abcdef" };

describe("opsHandler", () => {
  let node: FakeKvNode;
  let server: Server;
  afterEach(() => server.close().closeAllConnections());

  async function serve(options: OpsOptions): Promise<string> {
    node = new FakeKvNode();
    await node.start();
    server = createServer(opsHandler(node, { authorize: bearerTokens(TOKENS), ...options }));
    await once(server.listen(0, "127.0.0.1"), "listening");
    return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  }

  it("counts and reports denials and administration, but not reads", async () => {
    const records: string[] = [];
    const url = await serve({ onAccess: ({ denial, resource }) => records.push(`${String(denial)} ${resource}`) });
    await ask(`${url}/members`, { token: TOKENS.read });
    await ask(`${url}/members`, { token: "wrong" });
    await ask(`${url}/members`, { headers: { host: "other.example" } });
    await ask(`${url}/backup`, { method: "POST", token: TOKENS.read });
    await ask(`${url}/backup`, { method: "POST", token: TOKENS.admin, headers: { origin: "http://other.example" } });
    await ask(`${url}/backup`, { method: "POST", token: TOKENS.admin });
    expect(records).toEqual([
      "unauthorized /members",
      "host_not_allowed /members",
      "forbidden /backup",
      "cross_origin /backup",
      "null /backup",
    ]);
    expect((await ask(`${url}/metrics`)).match(/(?<=^rxraft_http_).*[1-9]$/gm)).toEqual([
      'denied_total{node_id="a",reason="unauthorized"} 1',
      'denied_total{node_id="a",reason="forbidden"} 1',
      'denied_total{node_id="a",reason="host_not_allowed"} 1',
      'denied_total{node_id="a",reason="cross_origin"} 1',
      'admin_requests_total{node_id="a",resource="/backup"} 1',
    ]);
  });

  it("reports a backup before it begins, and answers even if onAccess throws", async () => {
    const errors: unknown[] = [];
    const onAccess = (): never => {
      throw new Error(`${node.reads.length} exports`);
    };
    const url = await serve({ onAccess, onError: (error) => errors.push(error) });
    expect(await ask(`${url}/backup`, { method: "POST", token: TOKENS.admin })).toMatch(/^200 /);
    expect(errors).toEqual([new Error("0 exports")]);
  });

  it("lets one token use all event streams, until another token needs its share", async () => {
    const url = await serve({ limits: { maxEventStreams: 4 } });
    const streams: IncomingMessage[] = [];
    const open = async (...authorizations: string[]): Promise<(number | undefined)[]> => {
      for (const authorization of authorizations)
        streams.push((await begin(`${url}/events`, { headers: { authorization } })).on("error", () => undefined));
      return streams.slice(-authorizations.length).map(({ statusCode }) => statusCode);
    };
    const [reader, admin] = [`Bearer ${TOKENS.read}`, `Bearer ${TOKENS.admin}`];
    expect(await open(reader, reader, reader, reader, `bearer  ${TOKENS.read}`)).toEqual([200, 200, 200, 200, 503]);
    expect(await open(admin, admin, admin, reader)).toEqual([200, 200, 503, 503]);
    const ended = (): boolean[] => streams.slice(0, 4).map((stream) => stream.destroyed);
    await eventually(() => ended().filter(Boolean).length === 2);
    expect(ended()).toEqual([false, false, true, true]);
  });
});

describe("the log of accesses", () => {
  const request = { method: "POST", socket: { remoteAddress: "10.0.0.9" } } as OpsRequest;
  const named = { ...request };
  const kind = { reason: "unauthorized", resource: "/backup" };
  let records: Subject<AccessRecord>;
  let lines: AccessLine["fields"][];
  const flood = (count: number): void => {
    for (let i = 0; i < count; i += 1) records.next({ denial: "unauthorized", resource: "/backup", request });
  };

  beforeEach(() => {
    useFakeTimers();
    [records, lines] = [new Subject(), []];
    accessLines(records, (each) => (each === named ? "ann" : null)).subscribe(({ fields }) => lines.push(fields));
  });
  afterEach(() => jest.useRealTimers());

  it("has ten lines a minute for a flood, and then the count of the rest", () => {
    flood(1000);
    jest.advanceTimersByTime(59_999);
    expect(lines.splice(0)).toEqual(Array(10).fill({ ...kind, method: "POST", address: "10.0.0.9" }));
    jest.advanceTimersByTime(1);
    expect(lines.splice(0)).toEqual([{ ...kind, moreRequests: 990 }]);
    flood(12);
    records.complete();
    expect(lines.slice(10)).toEqual([{ ...kind, moreRequests: 2 }]);
    expect(jest.getTimerCount()).toBe(0);
  });

  it("shows a backup during a flood, with the name of its token", () => {
    flood(1000);
    records.next({ denial: null, resource: "/backup", request: named });
    expect(lines.at(-1)).toEqual({ resource: "/backup", client: "ann", method: "POST", address: "10.0.0.9" });
  });
});
