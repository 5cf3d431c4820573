import type { Facts, Rule, Verdict } from "./rule.js";

/** Shares of a limit. The gap keeps a size that hovers around the first from raising its problem again and again. */
export const NEAR_LIMIT = { begins: 0.8, ends: 0.75 } as const;

export const APPLICATION_PROBLEMS = {
  slowStatement: {
    severity: "warning",
    subject: "node",
    title: "Slow SQL holds up calls",
    message: "Slow SQL has recently blocked <node>, and calls wait behind such SQL.",
    nextStep: "Find it in the warning RXRAFT_SLOW_STATEMENT of <node>, and add an index or split the work.",
    about:
      "One statement or transaction has [blocked the member](sql.md#slow-transactions) for 2 seconds or more. `RXRAFT_SLOW_STATEMENT` comes from 500 ms on.",
    lastsMs: 300_000,
    blocksCalls: true,
  },
  overloaded: {
    severity: "warning",
    subject: "node",
    causeRank: 6,
    title: "Too many writes",
    message: "<node> gets more writes than it can answer in time, so they are refused or time out.",
    nextStep: "Send fewer writes, or make them cheaper. More members don't help, because each applies every write.",
    about: "This problem doesn't make the member unready. See [Overload](../operations/overload.md).",
    lastsMs: 10_000,
  },
  timerDropped: {
    severity: "warning",
    subject: "cluster",
    title: "A timer was dropped",
    message: "The action of a timer or will was refused, and does not run again.",
    nextStep:
      "Find it in the warning RXRAFT_TIMER_DROPPED, remove the cause, and dispatch the action yourself, only once.",
    about: "See [A timer has no effect](../operations/troubleshooting.md#an-action-fails-or-a-timer-has-no-effect).",
    lastsMs: 3_600_000,
  },
  timerWaits: {
    severity: "warning",
    subject: "node",
    title: "A timer can't fire",
    message: "<node> can't run the action of a timer or will, so it waits for code that can.",
    nextStep:
      "Find it in the warning RXRAFT_LIKELY_BUG or RXRAFT_TIMER_WAITS. Correct the code, a reducer with a migration, or cancel the timer.",
    about:
      "Its action has [a bug](../guides/timers-and-presence.md#a-timer-that-throws). Or a database's member [lacks its transaction](../guides/sqlite.md#timers-in-a-migration), or has a program that doesn't fit the schema.",
    afterMs: 60_000,
  },
  jobFailing: {
    severity: "warning",
    subject: "job",
    title: "A job keeps failing",
    message: 'The job "<job>" keeps failing on <node>, or has given up a slot.',
    nextStep: "Read its error in the event JobEnded or in the log of <node>, and remove the cause.",
    about:
      "Three runs in a row of [a job or a schedule](../guides/jobs-and-schedules.md) have failed on this member. Errors that go to a job's subscriber don't count, nor do the jobs of clients.",
  },
  slotOverdue: {
    severity: "warning",
    subject: "cluster",
    title: "A schedule is overdue",
    message: "A schedule has not started its slot: no process runs it, or an earlier run hangs.",
    nextStep:
      "Find it in the event SlotsOverdue, and start or restart its process. If it is retired, run `rxraft reset-schedule`.",
    about:
      "A slot has not started a minute after its time. See [A job doesn't run](../operations/troubleshooting.md#a-job-doesnt-run-or-a-lock-is-stuck).",
    find: ({ application }) => application.overdueSlots > 0,
    on: { SlotsOverdue: ({ count }) => count > 0 },
  },
  tableNearLimit: {
    severity: "warning",
    subject: "cluster",
    title: "Near a limit",
    message: "The cluster is near its limit of lock claims, schedules, sessions, idempotency keys or timers.",
    nextStep: "See which in the event TablesCounted, and let the application keep fewer of them.",
    about: "It begins when one of these is above 80 % of [its limit](limits.md#locks-and-schedules).",
    find: judgeTables,
    on: { TablesCounted: (_, metrics) => judgeTables(metrics) },
  },
  keysNearLimit: {
    severity: "warning",
    subject: "cluster",
    title: "Many idempotency keys",
    message:
      "The idempotency keys of the last hour take about half of their limit or more. At the limit, writes with a new key are refused.",
    nextStep: "Use shorter or fewer keys.",
    about:
      "The warning comes so long before [the limit](limits.md#sessions-and-idempotency-keys) because nothing frees a key before its hour has passed.",
  },
  quotaNearLimit: {
    severity: "warning",
    subject: "node",
    title: "The store is nearly full",
    message: "The key-value store is near or at the quota of <node>, beyond which puts are refused.",
    nextStep: "Delete keys, or restart the members with more memory and a higher --quota-mib.",
    about: "It begins above 80 % of [the quota](../operations/key-value-service.md#the-quota).",
  },
} satisfies Record<string, Rule>;

/** Any write may change the tables, so a problem that is listed is not built again. */
function judgeTables({ application: { fullness }, problems }: Facts): Verdict {
  if (fullness <= NEAR_LIMIT.ends) return false;
  const isNew = fullness > NEAR_LIMIT.begins && !problems.some(({ code }) => code === "tableNearLimit");
  return isNew ? true : undefined;
}
