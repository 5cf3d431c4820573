/** Nothing writes the entries of `openSqlite` or of an old format any more, so these tests feed them to the machine. */
import { systemClock } from "../../../lib/index.js";
import type { Sql } from "../../../lib/open/sqlite/index.js";
import { loadDriver } from "../../../lib/sqlite/base/driver.js";
import type { MemberProgram } from "../../../lib/sqlite/base/program.js";
import { type Call, type Entry, valueCodec } from "../../../lib/sqlite/entries/calls.js";
import type { EffectEntry } from "../../../lib/sqlite/entries/effects.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import type { StoreEntry } from "../../../lib/store/reducer/replicated-machine.js";
import { defined } from "../../support/defined.js";
import { catchWarnings } from "../../support/warnings.js";
import { scratchDirectories } from "../support.js";

/** The cluster's time, with which every entry is stamped. */
export const CLUSTER_TIME = Date.parse("2024-02-29T12:34:56.789Z");
/** The clock of the member that has proposed a call is eight hours ahead. */
export const PROPOSER_TIME = CLUSTER_TIME + 8 * 3_600_000;

type Logged = Entry | EffectEntry;

export type Outcome = { readonly value: unknown } | { readonly refusal: string };

export const refusal = (reason: string): Outcome => ({ refusal: expect.stringContaining(reason) as string });

/** A call that needs the first migration. */
export function call(name: string | null, ...args: unknown[]): Call {
  return { name, args, version: 1, now: PROPOSER_TIME, seed: "seed" };
}

/** Runs any statement. */
export const raw = (sql: Sql, text: string) => sql<Record<string, unknown>>(Object.assign([text], { raw: [text] }));

/** The machine of one member, and the log that it has applied. */
export class OldLog {
  machine: SqliteMachine;
  private index = 0;

  constructor(
    private readonly directory: string,
    private readonly program: MemberProgram,
  ) {
    this.machine = this.newMachine();
  }

  /** Applies the entries as one batch. */
  apply(...commands: Logged[]): Outcome[] {
    using _bugs = catchWarnings(/RXRAFT_LIKELY_BUG/); // many of the tests' calls are refused on purpose
    const entryContext = { now: CLUSTER_TIME, seed: 0, user: "", client: null };
    const batch = commands.map((command): StoreEntry<Logged> => {
      return { index: (this.index += 1), term: 1, command, entryContext };
    });
    return this.machine
      .apply(batch, `mark ${this.index}`)
      .map((outcome) =>
        outcome.ok ? { value: outcome.result && valueCodec.decode(outcome.result) } : { refusal: outcome.message },
      );
  }

  run(name: string, ...args: unknown[]): Outcome {
    return defined(this.apply(call(name, ...args))[0]);
  }

  /** Applies a logged migration to the next version. */
  migrate(text: string): Outcome {
    return defined(this.apply({ migration: this.machine.version + 1, text })[0]);
  }

  read<T>(query: (sql: Sql) => T): T {
    return this.machine.query(query) as T;
  }

  async restart(): Promise<void> {
    await this.machine.close();
    this.machine = this.newMachine();
    await this.machine.open();
  }

  private newMachine(): SqliteMachine {
    const { directory, program } = this;
    return new SqliteMachine({ driver: loadDriver(), directory, program, clock: systemClock });
  }
}

/** Returns a function that opens a machine with an empty database. The machines are closed after each test. */
export function oldLogs(): (program: MemberProgram) => Promise<OldLog> {
  const emptyDirectory = scratchDirectories();
  const opened: OldLog[] = [];
  afterEach(() => Promise.all(opened.splice(0).map(({ machine }) => machine.close())));
  return async (program) => {
    const log = new OldLog(emptyDirectory(), program);
    await log.machine.open();
    opened.push(log);
    return log;
  };
}
