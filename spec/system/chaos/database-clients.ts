import { systemClock } from "../../../lib/base/ports.js";
import { poll } from "../../../lib/cli/cluster.js";
import { shortMessageOf } from "../../../lib/cli/terminal.js";
import { count } from "../../../lib/events/words.js";
import type { ChaosCluster, ChaosMember } from "./cluster.js";
import { drawsIn, pipeProblems, rowProblems, type TicketRow } from "./database-checks.js";
import type { DatabaseAnswer, DatabaseOrder } from "./database-host.js";
import { machineTime } from "./machine-time.js";
import { Pace } from "./pace.js";
import { readSink } from "./pipe-sink.js";
import { TicketLedger } from "./store-checks.js";
import { keepDrawing, pauseAfter, untilAnswer } from "./ticket-calls.js";

/** Draws tickets from the SQLite database in the nodes' processes, reads them, and checks the rows and the pipe. */
export class DatabaseClients {
  readonly pace = new Pace(systemClock);
  readonly #ledger = new TicketLedger();
  /** The rows in the answers of draws and queries. */
  readonly #returned: TicketRow[] = [];
  /** By node: when the latest of its acknowledged draws began. */
  readonly #drewAt = new Map<string, number>();
  readonly #stopping = new AbortController();
  #callers: readonly Promise<void>[] = [];

  constructor(private readonly cluster: ChaosCluster) {}

  /** Each member has a drawer and a reader of its own, so the calls go on while one member is silent. */
  start(): void {
    this.#callers = this.cluster.members.flatMap((founder, place) => {
      const member = (): ChaosMember => this.cluster.members[place] ?? founder;
      const draw = (drawer: string): Promise<DatabaseAnswer> => this.#draw(member(), drawer);
      const drawing = keepDrawing(`d${place + 1}`, draw, this.#ledger, this.pace, this.#stopping.signal);
      return [drawing, this.#keepReading(member)];
    });
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all(this.#callers);
  }

  /** Gives the database the cluster's current members, and waits until each has acknowledged a new draw. */
  async settle(withinMs: number): Promise<void> {
    const [since, signal] = [machineTime(), AbortSignal.timeout(withinMs)];
    const members = Object.fromEntries(this.cluster.members.map(({ id, databaseAddress }) => [id, databaseAddress]));
    await this.#askEach({ type: "settle", members }, signal);
    for (const id of Object.keys(members)) {
      const hasDrawn = (): Promise<true | null> => Promise.resolve((this.#drewAt.get(id) ?? 0) > since || null);
      await poll(hasDrawn, signal, `a write to the database of node ${id}`);
    }
  }

  /** Call it after `stop`, when all faults are repaired. */
  async judge(withinMs: number): Promise<{ readonly problems: string[]; readonly verified: string[] }> {
    const signal = AbortSignal.timeout(withinMs);
    const tables = await this.#askEach({ type: "all" }, signal);
    const [rows = []] = tables.values();
    const late = await this.#untilPiped(rows.length, signal).then(
      () => [],
      (error: unknown) => [shortMessageOf(error)],
    );
    const { values, processes } = readSink(this.cluster.plan.directory);
    const { count: acknowledged, history } = this.#ledger;
    const problems = [
      ...this.#ledger.problems(new Map([...tables].map(([node, its]) => [node, drawsIn(its)]))),
      ...rowProblems(tables, this.#returned),
      ...history.problems(),
      ...(history.queries === 0 ? ["no query was answered"] : []),
      ...late,
      ...pipeProblems(values, rows),
    ];
    const repeats = values.length - new Set(values.map(({ id }) => id)).size;
    const verified = [
      `SQLite: all nodes have the same ${count(rows.length)} rows, and each of ${count(acknowledged)} acknowledged ones once`,
      `SQLite: ${count(history.queries)} queries and all transactions are linearizable`,
      `SQLite: the pipe delivered exactly these rows in order, from ${processes} processes, with ${count(repeats)} repeats`,
    ];
    return { problems: problems.map((each) => `SQLite: ${each}`), verified: problems.length === 0 ? verified : [] };
  }

  async #draw(member: ChaosMember, drawer: string): Promise<DatabaseAnswer> {
    const before = machineTime();
    const answer = await this.cluster.askDatabase(member, { type: "draw", drawer });
    if (answer.type === "drawn") {
      const { ticket, own, code } = answer;
      this.#returned.push({ ticket, drawer, own, code });
      this.#drewAt.set(member.id, before);
    }
    return answer;
  }

  async #keepReading(member: () => ChaosMember): Promise<void> {
    const { signal } = this.#stopping;
    while (!signal.aborted) {
      const before = machineTime();
      const answer = await this.cluster.askDatabase(member(), { type: "newest" });
      if (answer.type === "rows") {
        this.#returned.push(...answer.rows);
        this.#ledger.history.note("query", { before, after: machineTime(), count: answer.rows[0]?.ticket ?? 0 });
      }
      await pauseAfter(answer.type === "rows", this.pace, signal);
    }
  }

  /** A new member comes last, so it is asked only when the others have added it. */
  async #askEach(order: DatabaseOrder, signal: AbortSignal): Promise<Map<string, readonly TicketRow[]>> {
    const tables = new Map<string, readonly TicketRow[]>();
    for (const member of this.cluster.members) {
      const ask = (): Promise<DatabaseAnswer> => this.cluster.askDatabase(member, order);
      tables.set(member.id, (await untilAnswer("rows", ask, signal, `the database of node ${member.id}`)).rows);
    }
    return tables;
  }

  async #untilPiped(ticket: number, signal: AbortSignal): Promise<void> {
    const isPiped = (): boolean =>
      readSink(this.cluster.plan.directory).values.some(({ value }) => value?.ticket === ticket);
    await poll(() => Promise.resolve(isPiped() || null), signal, `ticket ${ticket} in the pipe`);
  }
}
