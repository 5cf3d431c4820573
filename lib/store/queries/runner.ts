import { withoutContext } from "../../base/async-context.js";
import type { ConfigProblem } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import type { Warn } from "../../base/warning.js";
import { withBuffers } from "../../base/codec/buffers.js";
import { msgpackCodec } from "../../base/codec/index.js";
import { isRecord } from "../../core/is-record.js";
import { isName } from "../coordination/fields.js";
import { type Callee, OptionReads, refuseMisplacedOptions } from "../misplaced-options.js";
import { synchronous } from "../reducer/checked-state.js";
import type { CostWatch } from "./cost-watch.js";
import type { Queries } from "./interface.js";
import { type Question, unknownQuery } from "./question.js";

const SLOW_MS = 50;

/** Runs the queries of a member on its current state. */
export class QueryRunner {
  private readonly codec = msgpackCodec();
  private readonly optionReads = new OptionReads();
  private readonly slow = new Set<string>();

  /**
   * @param contextOf makes a query's first argument. While the state can't be read, it throws an error that passes.
   * @param keepsBuffers false while actions lose their `Buffer`s, because a query compares its argument with what they store.
   */
  constructor(
    private readonly queries: Queries,
    private readonly contextOf: (user: string) => unknown,
    private readonly clock: Pick<Clock, "now">,
    private readonly warn: Warn,
    private readonly answerOnce: (query: () => unknown) => unknown,
    private readonly costs: CostWatch | null,
    private readonly keepsBuffers = (): boolean => true,
  ) {}

  get names(): string[] {
    return Object.keys(this.queries);
  }

  /** @throws {OutdatedError} if there is no such query. */
  require(name: string): void {
    if (!Object.hasOwn(this.queries, name)) throw unknownQuery(name);
  }

  /** @throws {OutdatedError} if there is no such query, or a `ConfigError` if the argument is an object of options that the query would ignore. */
  admit(name: string, argument: unknown): void {
    this.require(name);
    refuseMisplacedOptions(this.calleeOf(name), [argument]);
  }

  /** Each call returns a new copy. @throws {EncodingError} */
  argumentOf({ argument, buffers }: Question): unknown {
    return this.codec.decode(withBuffers(argument, buffers && this.keepsBuffers() ? buffers : undefined));
  }

  /** The caller checks that the answer is plain data. @throws like `require`, or what the query throws. */
  run(question: Question, user: string): unknown {
    const { name } = question;
    this.require(name);
    const context = this.contextOf(user); // this may run `up`, which is not the query's time
    const startedAt = this.clock.now();
    const call = ([argument]: readonly unknown[]): unknown => this.queries[name]?.(context as never, argument as never);
    const query = (): unknown => {
      const args = [this.argumentOf(question)];
      return question.hasOptions === true ? call(args) : this.optionReads.require(this.calleeOf(name), args, call);
    };
    // All who follow an equal question share its answer.
    const answer = question.id === undefined ? this.answerOnce(query) : withoutContext(query);
    const elapsedMs = this.clock.now() - startedAt;
    if (question.id !== undefined) this.costs?.noteRun(startedAt, elapsedMs);
    const ms = Math.round(elapsedMs);
    if (ms >= SLOW_MS && !this.slow.has(name)) {
      this.slow.add(name);
      this.warn("RXRAFT_SLOW_QUERY", `the query ${name} has blocked its member for ${ms} ms; let it read fewer rows`);
    }
    return synchronous(answer, "a query") ?? null;
  }

  private calleeOf(name: string): Callee {
    return { kind: "query", name, handler: this.queries[name] as Queries[string] };
  }
}

/** Checks the option `queries`. */
export function queryProblems(queries: unknown = {}): ConfigProblem[] {
  if (!isRecord(queries)) return [{ option: "queries", value: queries, allowed: "an object of functions" }];
  return Object.entries(queries)
    .filter(([name, query]) => !isName(name) || typeof query !== "function")
    .map(([name, value]) => ({
      option: `queries.${name}`,
      value,
      allowed: "a function (context, argument) => answer",
    }));
}
