import { systemClock } from "../../../lib/base/ports.js";
import { pause } from "../../../lib/base/waits.js";
import type { Acknowledgements } from "../../../lib/cli/check/writes.js";
import type { HttpClient, HttpReply } from "../../../lib/cli/http-client.js";
import type { KvResult } from "../../../lib/cli/kv-service/kv-machine.js";
import type { History } from "../../../lib/testing/linearizability.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import type { KeyValueExpectation, KeyValueOperation, KeyValueResult } from "../simulation/key-value-model.js";
import { Ledger, type Register, Registers } from "./checks.js";
import type { ChaosMember } from "./cluster.js";
import { Pace } from "./pace.js";
import type { SessionAnswer, SessionWrite } from "./sessions.js";

interface ClientsParts {
  readonly http: HttpClient;
  readonly seed: number;
  readonly clients: number;
  /** Returns the current nodes. */
  readonly members: () => readonly ChaosMember[];
  readonly history: Recorded;
  readonly acknowledgements: Acknowledgements;
  readonly now: () => number;
  readonly sendBySession: SendBySession;
}

const REGISTERS = 6;
/** One client in four writes through sessions. */
const SESSION_EVERY = 4;
/** How long a client avoids a node that did not answer. */
const AVOID_MS = 1000;
const PAUSE_AFTER_FAILURE_MS = 25;

/** Clients that read and write through all nodes until `stop`. */
export class Clients {
  readonly #parts: ClientsParts;
  readonly load = new Load();
  readonly ledger = new Ledger();
  readonly registers = new Registers(REGISTERS);
  readonly pace = new Pace(systemClock);
  readonly #stopping = new AbortController();
  #running: Promise<unknown> = Promise.resolve();

  constructor(parts: ClientsParts) {
    this.#parts = parts;
  }

  start(): void {
    this.#running = Promise.all(Array.from({ length: this.#parts.clients }, (_, i) => this.#run(i)));
  }

  /** Resolves once every call has ended. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#running;
  }

  async #run(number: number): Promise<void> {
    const { seed, members, now, sendBySession } = this.#parts;
    const { signal } = this.#stopping;
    const dice = new Dice(seed, `client ${number}`);
    const { load, ledger, registers } = this;
    const parts = { ...this.#parts, name: `client ${number}`, dice, load, ledger, registers };
    const caller =
      number % SESSION_EVERY === SESSION_EVERY - 1 ? new SessionCaller(parts, sendBySession) : new Caller(parts);
    const avoidUntil = new Map<string, number>();
    for (let calls = 0; !signal.aborted; calls += 1) {
      const startedAt = now();
      const reachable = members().filter(({ id }) => (avoidUntil.get(id) ?? 0) <= startedAt);
      const member = dice.pick(reachable.length === 0 ? members() : reachable);
      const answer = await caller.call(member, calls);
      if (isSilent(answer)) avoidUntil.set(member.id, now() + AVOID_MS);
      if (answer.type !== "answered") await pause(PAUSE_AFTER_FAILURE_MS, systemClock, signal);
      await this.pace.after(answer.type === "answered", signal);
    }
  }
}

/** True if the node did not answer. The client then prefers other nodes for a while. */
function isSilent(answer: Answer<unknown>): boolean {
  return answer.type === "unknown" || (answer.type === "refused" && answer.why === "ECONNREFUSED");
}

/** Every call and its answer, for the linearizability checker. */
type Recorded = History<KeyValueOperation, KeyValueResult>;

interface CallerParts {
  readonly name: string;
  readonly http: HttpClient;
  readonly dice: Dice;
  readonly history: Recorded;
  readonly load: Load;
  readonly ledger: Ledger;
  readonly registers: Registers;
  readonly acknowledgements: Acknowledgements;
  readonly now: () => number;
}

/** The operations of a client over HTTP. */
type HttpOperation = Exclude<LoadOperation, `session-${string}`>;

/** The share of each operation in all calls. */
const SHARES: readonly (readonly [HttpOperation, number])[] = [
  ["get", 0.35],
  ["put", 0.2],
  ["cas", 0.2],
  ["delete", 0.05],
  ["entry", 0.2],
];

/** A client over HTTP. It makes one call at a time and records the answer. */
export class Caller {
  readonly #parts: CallerParts;
  /** The latest revision that this client saw, by key. */
  readonly #seen = new Map<string, number>();

  constructor(parts: CallerParts) {
    this.#parts = parts;
  }

  /** Makes one random call to this node. `number` makes the written value unique. */
  async call(member: ChaosMember, number: number): Promise<Answer> {
    const { dice, load, registers, acknowledgements, now } = this.#parts;
    const operation = this.#draw(dice.between([0, 1]));
    const sentAt = now();
    const answer =
      operation === "entry"
        ? await this.#writeEntry(member)
        : await this.#use(operation, registers.pick(dice), member, number);
    load.note(operation, answer);
    if (operation !== "get" && answer.type === "answered") acknowledgements.note(acknowledgements.count + 1, sentAt);
    return answer;
  }

  #draw(point: number): HttpOperation {
    let rest = point;
    for (const [operation, share] of SHARES) {
      rest -= share;
      if (rest < 0) return operation;
    }
    return "get";
  }

  async #writeEntry(member: ChaosMember): Promise<Answer> {
    const { http, ledger } = this.#parts;
    const key = ledger.next();
    const answer = await ask(http, "PUT", urlOf(member, key), {
      body: ledger.valueOf(key),
      headers: { "If-None-Match": "*" },
    });
    if (answer.type !== "answered") ledger.note(key, answer.type);
    else ledger.note(key, answer.reply.status === 201 ? "acknowledged" : "found");
    return answer;
  }

  async #use(
    operation: Exclude<HttpOperation, "entry">,
    register: Register,
    member: ChaosMember,
    number: number,
  ): Promise<Answer> {
    const { name, http, history } = this.#parts;
    const { key } = register;
    const expect = operation === "cas" ? this.#expectation(key) : undefined;
    const value = `${name}, ${number}`;
    const recorded = history.begin(name, operationOf(operation, key, value, expect));
    const method = operation === "get" ? "GET" : operation === "delete" ? "DELETE" : "PUT";
    const answer = await ask(http, method, urlOf(member, key), {
      ...(method === "PUT" ? { body: value } : {}),
      headers: headersOf(expect),
    });
    // A read has no effect, so a read without an answer counts as failed.
    if (answer.type === "refused" || (operation === "get" && answer.type === "unknown")) recorded.failed();
    else if (answer.type === "unknown") {
      register.unknown += 1; // the call stays open in the history
    } else {
      this.#remember(key, answer.reply);
      recorded.done(resultOf(operation, answer.reply));
    }
    return answer;
  }

  #expectation(key: string): KeyValueExpectation {
    const revision = this.#seen.get(key);
    return revision === undefined ? "absent" : [revision];
  }

  #remember(key: string, reply: HttpReply): void {
    const revision = revisionOf(reply);
    if (Number.isFinite(revision)) this.#seen.set(key, revision);
    else this.#seen.delete(key);
  }
}

function urlOf(member: ChaosMember, key: string): string {
  return `${member.url}/kv/${key}`;
}

function headersOf(expect: KeyValueExpectation | undefined): Record<string, string> {
  if (expect === "absent") return { "If-None-Match": "*" };
  return Array.isArray(expect) ? { "If-Match": expect.map((revision) => `"${revision}"`).join(", ") } : {};
}

function operationOf(
  operation: Exclude<HttpOperation, "entry">,
  key: string,
  value: string,
  expect: KeyValueExpectation | undefined,
): KeyValueOperation {
  if (operation === "get" || operation === "delete") return { type: operation, key };
  return { type: "put", key, value, ...(expect === undefined ? {} : { expect }) };
}

/** Translates an answer of `/kv` for the checker. */
export function resultOf(operation: Exclude<HttpOperation, "entry">, reply: HttpReply): KeyValueResult {
  const { status, body } = reply;
  if (operation === "get")
    return { type: "entry", entry: status === 404 ? null : { value: body.toString(), revision: revisionOf(reply) } };
  if (status === 412)
    return { type: "conflict", revision: reply.headers.etag === undefined ? null : revisionOf(reply) };
  if (operation === "delete") return { type: "deleted", existed: status === 204 };
  return { type: "stored", revision: revisionOf(reply), created: status === 201 };
}

/** Sends a command to the session in a node's process. The answer is `unknown` if that process ends first. */
type SendBySession = (member: ChaosMember, write: SessionWrite) => Promise<SessionAnswer>;

const KINDS = ["session-put", "session-put", "session-cas", "session-delete"] as const;

/**
 * A client that writes through sessions. A session may send a command several times, and the cluster must execute it
 * once.
 */
class SessionCaller {
  readonly #parts: CallerParts;
  readonly #send: SendBySession;
  /** The latest revision that this client saw, by key. */
  readonly #seen = new Map<string, number>();

  constructor(parts: CallerParts, send: SendBySession) {
    this.#parts = parts;
    this.#send = send;
  }

  /** Makes one random write through this node's session. `number` makes the written value unique. */
  async call(member: ChaosMember, number: number): Promise<Answer<KvResult>> {
    const { name, dice, load, registers, history, acknowledgements, now } = this.#parts;
    const kind = dice.pick(KINDS);
    const register = registers.pick(dice);
    const write = this.#writeOf(kind, register.key, `${name}, ${number}`);
    const { type, key, value, expect } = write;
    const condition = expect === undefined ? {} : { expect };
    const recorded = history.begin(
      name,
      type === "put" ? { type, key, value, ...condition } : { type, key, ...condition },
    );
    const sentAt = now();
    const { answer, resent } = await this.#send(member, write);
    load.note(kind, answer);
    load.resent += resent;
    if (answer.type === "refused") recorded.failed();
    else if (answer.type === "unknown") {
      register.unknown += 1; // the call stays open in the history
    } else {
      this.#remember(key, answer.reply);
      recorded.done(resultOfSession(answer.reply));
      acknowledgements.note(acknowledgements.count + 1, sentAt);
    }
    return answer;
  }

  #writeOf(kind: (typeof KINDS)[number], key: string, value: string): SessionWrite {
    if (kind === "session-delete") return { type: "delete", key, value: "" };
    if (kind === "session-put") return { type: "put", key, value };
    const revision = this.#seen.get(key);
    return { type: "put", key, value, expect: revision === undefined ? "absent" : [revision] };
  }

  #remember(key: string, result: KvResult): void {
    const revision = result.type === "stored" || result.type === "conflict" ? result.revision : null;
    if (revision === null) this.#seen.delete(key);
    else this.#seen.set(key, revision);
  }
}

/** Translates the result of a write for the checker. */
function resultOfSession(result: KvResult): KeyValueResult {
  if (result.type === "refused") throw new Error(`the store refused a valid write: ${result.reason}`);
  return result;
}

/** The outcome of a request, as far as the client knows it. */
export type Answer<Reply = HttpReply> =
  | { readonly type: "answered"; readonly reply: Reply }
  /** The server guarantees that the request had no effect and will have none. */
  | { readonly type: "refused"; readonly why: string }
  /** The request may have taken effect, or may take effect later. */
  | { readonly type: "unknown"; readonly why: string };

/** Statuses of `/kv` that tell the outcome of a request. */
const ANSWERS = new Set([200, 201, 204, 404, 412]);
/** Errors that occur before a byte is sent. */
const NEVER_SENT = new Set(["ECONNREFUSED", "EHOSTUNREACH", "ENETUNREACH"]);

/** Sends a request and returns its outcome. */
async function ask(
  client: HttpClient,
  method: string,
  url: string,
  call: { readonly headers?: Readonly<Record<string, string>>; readonly body?: string } = {},
): Promise<Answer> {
  try {
    return answerOf(await client.send(method, url, call));
  } catch (error) {
    const { code = "", message } = error as NodeJS.ErrnoException;
    return NEVER_SENT.has(code)
      ? { type: "refused", why: code }
      : { type: "unknown", why: code === "" ? message : code };
  }
}

/** The statuses 503 and 507 guarantee that the request had no effect. So does 504 with the code `timeout`. */
export function answerOf(reply: HttpReply): Answer {
  if (ANSWERS.has(reply.status)) return { type: "answered", reply };
  const code = codeOf(reply);
  const why = `${reply.status} ${code}`;
  const isRefusal = reply.status === 503 || reply.status === 507 || (reply.status === 504 && code === "timeout");
  return { type: isRefusal ? "refused" : "unknown", why };
}

function codeOf({ body }: HttpReply): string {
  try {
    const { error } = JSON.parse(body.toString()) as { error?: { code?: string } };
    return error?.code ?? "";
  } catch {
    return "";
  }
}

/** The revision in an answer's ETag. */
function revisionOf({ headers }: HttpReply): number {
  return Number(headers.etag?.replaceAll('"', ""));
}

/** The operations of all clients. */
type LoadOperation = "get" | "put" | "cas" | "delete" | "entry" | "session-put" | "session-cas" | "session-delete";

/** Counts calls by operation and outcome, and the reasons of failed calls. */
export class Load {
  readonly #counts = new Map<string, number>();
  readonly #reasons = new Map<string, number>();

  /** The number of commands that the sessions have repeated. */
  resent = 0;

  note(operation: LoadOperation, answer: Answer<unknown>): void {
    add(this.#counts, `${operation} ${answer.type}`);
    if (answer.type !== "answered") add(this.#reasons, `${answer.type}: ${answer.why}`);
  }

  count(outcome: Answer["type"]): number {
    return [...this.#counts].reduce((sum, [name, count]) => sum + (name.endsWith(` ${outcome}`) ? count : 0), 0);
  }

  get counts(): Readonly<Record<string, number>> {
    return Object.fromEntries([...this.#counts].sort());
  }

  /** The reasons of failed calls, the most frequent first. */
  get reasons(): Readonly<Record<string, number>> {
    return Object.fromEntries([...this.#reasons].sort(([, a], [, b]) => b - a));
  }
}

function add(counts: Map<string, number>, name: string): void {
  counts.set(name, (counts.get(name) ?? 0) + 1);
}
