import { msgpackCodec } from "../../../../lib/index.js";
import type { Call, Caller, Following } from "../../../../lib/remote/member/protocol.js";
import { type Rights, rightsOf } from "../../../../lib/remote/member/rights.js";
import type { Member, StoreCluster } from "../../../support/store-cluster.js";

export interface Conditions {
  /** Whose cookie the requests carry, unless a token or the header X-Visitor names another user. */
  user: string;
  /** True while the clients make calls for visitors. */
  isShared: boolean;
  /** A proxy answers every request with this status. */
  status: number | null;
  /** The same for the requests of single visitors, by their login. Their 429 lasts for an hour. */
  statusFor: Record<string, number>;
  /** True if even the URL of a member leads to another one for each request. */
  isBalanced: boolean;
  /** This member takes connections, and says nothing. */
  frozen: string | null;
  latencyMs: number;
  bytesPerMs: number;
  /** Connections that are older carry nothing any more, and neither side is told. */
  severedAt: number;
}

interface Connection {
  readonly member: Member;
  readonly rights: Rights;
  readonly signal: AbortSignal;
  /** Carries bytes to the client, in order. Null ends the response. */
  readonly send: (bytes: Uint8Array | null, onArrival?: () => void) => void;
}

const CODEC = msgpackCodec<unknown>();
const PACKET_BYTES = 8_000;
/** Like HAProxy, the gateway tells a member late that a client has left its stream. */
const LINGER_MS = 3_000;

export function loginOf(init: RequestInit | undefined): string {
  const headers = new Headers(init?.headers);
  return headers.get("Authorization")?.replace("Bearer ", "") ?? headers.get("X-Visitor") ?? "";
}

/** All that lies between one client's `fetch` and the members' services. */
export class Gateway {
  /** These two leave out the requests of visitors. */
  requests = 0;
  /** Of the bodies, in both directions. */
  bytes = 0;
  requestsOfVisitors = 0;
  /** When the client has last got a byte from a member. */
  arrivedAt = 0;
  private busyUntil = 0;

  constructor(
    private readonly cluster: StoreCluster,
    private readonly conditions: Conditions,
    private readonly grantOf: (user: string, login: string) => object,
  ) {}

  async fetch(url: URL, init: RequestInit): Promise<Response> {
    const { clock } = this.cluster;
    const { latencyMs, statusFor } = this.conditions;
    const login = loginOf(init);
    const status = statusFor[login] ?? this.conditions.status;
    const visitor = /^(\w+)/.exec(login)?.[1];
    const user = visitor ?? this.conditions.user;
    const count = (bytes: number): void => void (this.bytes += visitor === undefined ? bytes : 0);
    const { body = "", signal } = init as { body?: string; signal: AbortSignal };
    const turn = this.requests + this.requestsOfVisitors;
    this[visitor === undefined ? "requests" : "requestsOfVisitors"] += 1;
    count(body.length);
    await new Promise<void>((resolve) => clock.schedule(latencyMs, resolve));
    signal.throwIfAborted();
    const { running } = this.cluster;
    const isBalanced = this.conditions.isBalanced || url.hostname === "balancer.test";
    const member = isBalanced
      ? running[turn % running.length]
      : running.find(({ id }) => url.hostname === `${id}.test`);
    if (member === undefined && !isBalanced) throw Object.assign(new Error("refused"), { code: "ECONNREFUSED" });
    if (member === undefined || status !== null)
      return new Response(null, {
        status: status ?? 502,
        headers: login in statusFor ? { "Retry-After": "3600" } : {},
      });

    const { readable, send } = this.pipeFrom(member, signal, count);
    const connection = { member, rights: rightsOf(this.grantOf(user, login)), signal, send };
    const content = body === "" ? undefined : CODEC.decode(Buffer.from(body, "base64"));
    const isStream = url.pathname === "/stream";
    if (this.conditions.frozen !== member.id)
      if (isStream) this.stream(connection, Object.fromEntries(url.searchParams) as never, content as never);
      else void this.answer(connection, content as never);
    return new Response(readable, {
      headers: { "Content-Type": isStream ? "text/event-stream" : "application/octet-stream" },
    });
  }

  private async answer(
    { member, rights, signal, send }: Connection,
    { caller, calls, moreQueries = [] }: { caller: Caller; calls: Call[]; moreQueries?: Call[] },
  ): Promise<void> {
    const answers =
      calls[0]?.type === "query"
        ? member.service.answerQueries([...calls, ...moreQueries], caller, rights, signal)
        : Promise.all(calls.map((call) => member.service.answer(call, caller, rights, signal)));
    send(CODEC.encode(await answers));
    send(null);
  }

  private stream({ member, rights, signal, send }: Connection, caller: Caller, following?: Following): void {
    const write = (frame: Uint8Array, onWritten: () => void): void =>
      send(Buffer.from(`data: ${Buffer.from(frame).toString("base64")}\n\n`), onWritten);
    const stream = member.service.openStream(caller, rights, { write, end: () => send(null) }, following);
    signal.addEventListener("abort", () => member.clock.schedule(LINGER_MS, () => stream.end()));
  }

  private pipeFrom(
    { id }: Member,
    signal: AbortSignal,
    count: (bytes: number) => void,
  ): Pick<Connection, "send"> & { readable: ReadableStream } {
    const { conditions } = this;
    const { clock } = this.cluster;
    const openedAt = clock.now();
    let body: ReadableStreamDefaultController;
    const readable = new ReadableStream({ start: (controller) => void (body = controller) });
    signal.addEventListener("abort", () => body.error(signal.reason));
    let isDead = false;
    let lastAt = 0;
    const carry = (bytes: number, arrive: () => void): void => {
      this.busyUntil = Math.max(this.busyUntil, clock.now()) + Math.ceil(bytes / conditions.bytesPerMs);
      lastAt = Math.max(lastAt, this.busyUntil + conditions.latencyMs);
      clock.schedule(lastAt - clock.now(), () => {
        isDead ||= signal.aborted || openedAt <= conditions.severedAt || conditions.frozen === id;
        if (!isDead) arrive();
      });
    };
    const send: Connection["send"] = (bytes, onArrival) => {
      if (bytes === null) return carry(0, () => body.close());
      for (let at = 0; at < bytes.length; at += PACKET_BYTES) {
        const packet = bytes.subarray(at, at + PACKET_BYTES);
        carry(packet.length, () => {
          count(packet.length);
          this.arrivedAt = clock.now();
          body.enqueue(packet);
          if (at + PACKET_BYTES >= bytes.length) onArrival?.();
        });
      }
    };
    return { readable, send };
  }
}
