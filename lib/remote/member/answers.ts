import { AccessError, type ConfigError, EncodingError, OverloadedError } from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import type { Clock } from "../../base/ports.js";
import { unsharedBytes } from "../../base/codec/weight.js";
import type { UserCounts } from "../../store/coordination/user-counts.js";
import { MisplacedOptionsError } from "../../store/misplaced-options.js";
import { bareQuestion, keyOfQuestion, type Question } from "../../store/queries/question.js";
import type { QueryRunner } from "../../store/queries/runner.js";
import type { ReadSet, TableVersions } from "../../store/queries/table-versions.js";
import type { AskedQuery, Frame, QueryList } from "./protocol.js";
import type { ReportError, Rights } from "./rights.js";
import { type SentView, TooLargeError, type Update, type Views } from "./views.js";
import { toWire, type WireError } from "./wire-errors.js";

type News = Extract<Frame, { type: "answers" }>["answers"][number];

/**
 * A client's queries run without a pause, so that they are of one index. Those beyond this time are ended. One query
 * counts for a part of it at most, because a pause of the process may have hit it.
 */
const UPDATE_MS = { all: 500, ofOne: 100 };

/** Without `pureQueries`, a query may also read a variable or the clock, so it is skipped only for this long. */
const MAX_SKIP_MS = 1_000;

export interface AnswersParts {
  readonly runner: QueryRunner;
  readonly tableVersions?: TableVersions | undefined;
  readonly views: Views;
  readonly clock: Pick<Clock, "now">;
  /** The memory of the views and answers that all streams remember. */
  readonly kept: UserCounts;
  readonly limits: { readonly maxViewBytes: number; readonly maxKeptBytes: number };
  readonly onError: ReportError;
}

/** What the view takes of `maxViewBytes`. `exactly` encodes it, and is called only near that limit. */
interface ViewBytes {
  readonly atMost: number;
  readonly exactly: () => number;
}

interface Asked extends AskedQuery {
  readonly key: string;
  /** Null before the first answer. */
  sent: SentView | null;
  /** The length of the whole answer when it was last encoded. Patches make `sent.maxBytes` grow beyond it. */
  measuredBytes: number;
  /** What `sent` counts in `kept`. */
  keptBytes: number;
  /** What the query has read for `sent`. Only a database knows that. */
  readSet?: ReadSet | undefined;
}

/** The queries that one client follows, and the answers that it has been sent. A query that fails is dropped. */
export class Answers {
  private edition = -1;
  private readonly asked = new Map<number, Asked>();
  /** The failures that the client has not been told yet. */
  private readonly failures = new Map<number, WireError>();
  private bytes = 0;
  /** From this time on, `update` skips no query. Infinity while all have run since the last write that it has seen. */
  private skipsUntil = Infinity;

  constructor(
    private readonly parts: AnswersParts,
    private readonly user: string,
  ) {}

  get size(): number {
    return this.asked.size;
  }

  /** True if the client must be sent something, even if the state has not changed. */
  get isOwed(): boolean {
    return this.failures.size > 0 || [...this.asked.values()].some(({ sent }) => sent === null);
  }

  /** True if the queries that were skipped must run now, even if the state has not changed again. */
  get isOverdue(): boolean {
    return this.skipsUntil < Infinity && this.parts.clock.now() >= this.skipsUntil;
  }

  /** Takes the client's whole list, unless it has sent a later one. */
  replace({ edition, queries }: QueryList, rights: Rights): void {
    if (edition <= this.edition) return;
    this.edition = edition;
    const ids = new Set(queries.map(({ id }) => id));
    for (const query of this.asked.values()) if (!ids.has(query.id)) this.drop(query);
    for (const id of this.failures.keys()) if (!ids.has(id)) this.failures.delete(id);
    for (const asked of queries) {
      const { id } = asked;
      const question = bareQuestion(asked);
      if (this.asked.has(id)) continue;
      const query = {
        id,
        ...question,
        key: keyOfQuestion(question, this.user),
        sent: null,
        measuredBytes: 0,
        keptBytes: 0,
      };
      this.asked.set(id, query);
      this.checkRight(query, rights);
    }
  }

  /** Makes the next update run all queries. Their skipped answers may be older than those that a read has brought. */
  invalidate(): void {
    for (const query of this.asked.values()) query.readSet = undefined;
  }

  checkRights(rights: Rights): void {
    for (const query of this.asked.values()) this.checkRight(query, rights);
  }

  /**
   * Runs the queries that a write may have changed, or all if that is overdue. Returns what has changed.
   * @throws an error that passes, if the state can't be read at the moment.
   */
  update(viewBytes: ViewBytes): News[] {
    const frames = new Map<number, Uint8Array>();
    const done: Asked[] = [];
    const maySkip = !this.isOverdue && this.parts.tableVersions?.maySkipAmong() === true;
    let hasSkippedWrite = false;
    let spentMs = 0;
    for (const query of this.asked.values()) {
      if (spentMs > UPDATE_MS.all) {
        const advice = "follow fewer queries, or let them read fewer rows";
        this.fail(query, new OverloadedError("ms for the queries of one client", UPDATE_MS.all, advice, "cluster"));
        continue;
      }
      const startedAt = this.parts.clock.now();
      try {
        if (maySkip && this.isCurrent(query))
          hasSkippedWrite ||= query.readSet?.version !== this.parts.tableVersions?.version;
        else {
          const { isEmpty, frame } = this.run(query);
          if (!isEmpty) frames.set(query.id, frame);
        }
        done.push(query);
        this.makeRoom(done, viewBytes);
      } catch (error) {
        this.fail(query, failureOf(query.name, error, this.parts));
      }
      spentMs += Math.min(UPDATE_MS.ofOne, this.parts.clock.now() - startedAt);
    }
    const mayBeStale = hasSkippedWrite && this.parts.tableVersions?.arePure !== true;
    this.skipsUntil = mayBeStale ? Math.min(this.skipsUntil, this.parts.clock.now() + MAX_SKIP_MS) : Infinity;
    const news = [...new Map<number, News[1]>([...frames, ...this.failures])];
    this.failures.clear();
    return news;
  }

  close(): void {
    for (const query of this.asked.values()) this.drop(query);
  }

  private checkRight(query: Asked, rights: Rights): void {
    try {
      requireQuery(query, rights, this.parts.runner);
    } catch (error) {
      this.fail(query, error);
    }
  }

  private isCurrent({ readSet }: Asked): boolean {
    return readSet !== undefined && this.parts.tableVersions?.isCurrent(readSet) === true;
  }

  private run(query: Asked): Update {
    const { runner, views, tableVersions } = this.parts;
    const update = views.update(() => runner.run(query, this.user), query.sent ?? undefined, query.key);
    query.readSet = views.readSetOf(query.key);
    tableVersions?.watchers.add(this);
    this.keep(query, update);
    return update;
  }

  private keep(query: Asked, { value, maxBytes }: SentView): void {
    if (query.sent === null) query.measuredBytes = maxBytes;
    if (maxBytes > 2 * query.measuredBytes) this.measure(query, value);
    else this.count(query, { value, maxBytes });
  }

  /** Ends the largest queries while a limit is exceeded. @param done those whose answers are of the current index. */
  private makeRoom(done: readonly Asked[], view: ViewBytes): void {
    const { kept, limits } = this.parts;
    const isFull = (viewBytes: number): boolean => viewBytes + this.bytes > limits.maxViewBytes;
    const isOverloaded = (): boolean => kept.exceeded(this.user, 0) !== null;
    if (!isFull(view.atMost) && !isOverloaded()) return;
    for (const query of done)
      if ((query.sent?.maxBytes ?? 0) > query.measuredBytes) this.measure(query, query.sent?.value);
    const bySize = [...this.asked.values()].sort((a, b) => (b.sent?.maxBytes ?? 0) - (a.sent?.maxBytes ?? 0));
    const advice = "follow less; one user gets an eighth";
    for (const query of bySize.filter(({ sent }) => sent !== null))
      if (isFull(view.exactly())) this.fail(query, failureOf(query.name, new TooLargeError(""), this.parts));
      else if (isOverloaded())
        this.fail(query, new OverloadedError("maxKeptBytes", limits.maxKeptBytes, advice, "cluster"));
  }

  /** Doesn't run the query, whose new answer might differ from the one that the client's next patch builds on. */
  private measure(query: Asked, value: unknown): void {
    const maxBytes = this.parts.views.bytesOf(value);
    query.measuredBytes = maxBytes;
    this.count(query, { value, maxBytes });
  }

  private count(query: Asked, sent: SentView | null): void {
    const keptBytes =
      sent === null ? 0 : sent.value === query.sent?.value ? query.keptBytes : unsharedBytes(sent.value);
    this.bytes += (sent?.maxBytes ?? 0) - (query.sent?.maxBytes ?? 0);
    this.parts.kept.add(this.user, keptBytes);
    this.parts.kept.remove(this.user, query.keptBytes);
    [query.sent, query.keptBytes] = [sent, keptBytes];
  }

  private fail(query: Asked, error: unknown): void {
    this.drop(query);
    this.failures.set(query.id, toWire(error) as WireError); // each of these errors has a form for the wire
  }

  private drop(query: Asked): void {
    this.count(query, null);
    this.asked.delete(query.id);
    if (this.asked.size === 0) this.parts.tableVersions?.watchers.delete(this);
  }
}

/** The right comes first, so that a stranger learns no names. @throws {AccessError | ConfigError | EncodingError | OutdatedError} */
export function requireQuery(question: Question, { mayQuery }: Rights, runner: QueryRunner): void {
  const argument = runner.argumentOf(question);
  if (mayQuery?.(question.name, argument) !== true)
    throw new AccessError("forbidden", `this client may not run the query ${JSON.stringify(question.name)}`);
  runner.admit(question.name, argument);
}

/** Reports why a query has failed, and returns what its client is told. @throws the error, if it passes. */
export function failureOf(
  name: string,
  error: unknown,
  parts: Pick<AnswersParts, "limits" | "onError">,
): AccessError | ConfigError | EncodingError {
  if (judge(error) === "again") throw error;
  // A query refuses on purpose with this error. The copy leaves out the fields that a subclass adds.
  if (error instanceof AccessError) return new AccessError(error.reason, error.message);
  if (error instanceof MisplacedOptionsError) return error;
  const query = `the query ${JSON.stringify(name)}`;
  if (error instanceof TooLargeError)
    return new EncodingError(
      `with ${query}, the client's view and answers have more than ${parts.limits.maxViewBytes} bytes; ask for fewer rows, or raise limits.maxViewBytes`,
    );
  parts.onError(
    new Error(`${query} has failed: ${error instanceof Error ? error.message : "it has thrown"}`, { cause: error }),
    `query ${name}`,
  );
  return new EncodingError(`${query} has failed; the member's log has the reason`);
}
