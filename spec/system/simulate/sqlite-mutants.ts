/** A bug that is planted by adding `code` before `anchor`, which occurs once in `file`. Its types are not checked. */
export interface SqliteMutant {
  readonly name: string;
  readonly file: string;
  readonly anchor: string;
  readonly code: string;
  /** The check that must catch it. */
  readonly verdict: RegExp;
}

const ROUNDS = "lib/sqlite/writing/rounds.ts";
const SETTLE = {
  file: "lib/sqlite/writing/round.ts",
  anchor: "if (isStale(outcome.applied.value)) return pending;",
};

/** With the first four, the rows stay right, and only answers are wrong. */
export const SQLITE_MUTANTS: readonly SqliteMutant[] = [
  {
    name: "a query reads the rows of the forecast",
    file: ROUNDS,
    anchor: "this.speculation = new Speculation(clock);",
    code: `
      const answerOnce = machine.answerOnce.bind(machine);
      machine.answerOnce = (query) => {
        const table = this.followsTail ? host.table() : null;
        const effects = (table && this.tail.forecast(table))?.effects ?? [];
        if (effects.length === 0) return answerOnce(query);
        return machine.rehearse(0, host.limits.maxCommandBytes, (trial) => {
          if (!effects.every((effect) => trial.assume(effect))) trial.end();
          return answerOnce(query);
        });
      };`,
    verdict: /not linearizable|a stale query has only committed rows/,
  },
  {
    name: "a followed query runs on the rows of the forecast",
    file: ROUNDS,
    anchor: "if (unrepeatable === undefined) round.",
    code: `
      if (unrepeatable === undefined && effects.length > 0) {
        this.machine.tracker.versions.noteWritten(null);
        this.machine.current.next({ ...this.machine.current.value, hasNewRows: true });
      }`,
    verdict: /a followed answer has only committed rows/,
  },
  {
    name: "a transaction that has run again returns the result of its speculative run",
    ...SETTLE,
    code: `
      const { value } = outcome.applied;
      const isAccepted = attempt.entry.outcome?.ok && attempt.entry.action.length > 0;
      if (isStale(value) && this.isSpeculative && isAccepted) pending.first = attempt.entry.outcome;
      if (value.value?.ok && pending.first) outcome.applied = { ...outcome.applied, value: { ...value, value: pending.first } };`,
    verdict: /not linearizable|the answer to a write agrees with the ledger|a key has one answer/,
  },
  {
    name: "a speculative refusal counts although its entry is stale",
    ...SETTLE,
    code: `
      const { index, term, value } = outcome.applied;
      const hasKey = pending.item.envelope.terms?.key !== undefined;
      if (isStale(value) && this.isSpeculative && attempt.entry.outcome?.ok === false && !hasKey)
        outcome.applied = { index, term, value: { type: "applied", index, term, value: attempt.entry.outcome } };`,
    verdict: /not linearizable/,
  },
  {
    name: "a write doesn't wake the followed queries of its tables",
    file: "lib/sqlite/queries/table-tracker.ts",
    anchor: "this.versions.noteWritten(unionOf(written));",
    code: "written.clear();",
    verdict: /a followed answer includes earlier writes/,
  },
  {
    name: "a write applies after the end of its lock",
    file: "lib/store/coordination/lock-table.ts",
    anchor: "return this.find({ name, id })?.token === token;",
    code: `if (name.startsWith("lock ")) return true; // spares the locks of the pipes`,
    verdict: /a write applies only while its lock is held/,
  },
];
