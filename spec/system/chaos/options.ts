import { parseArgs } from "node:util";
import { integerFlag, namingFlag } from "../../support/tool.js";
import { FAULT_KINDS, type FaultKind, isFaultKind } from "./schedule.js";

export interface ChaosFlags {
  readonly nodes: number;
  /** The time during which faults are injected. Null if `rounds` is set. */
  readonly minutes: number | null;
  /** The number of times that each kind of fault occurs. Null if `minutes` is set. */
  readonly rounds: number | null;
  readonly seed: number;
  readonly faults: readonly FaultKind[];
  readonly clients: number;
  /** In percent of the measured capacity. */
  readonly load: number;
  readonly rate: number;
  /** The number of processes that use the store over HTTP. */
  readonly remotes: number;
  /** The parent of the directory that this run makes for its data. */
  readonly data: string;
  readonly json: boolean;
  readonly keep: boolean;
}

export const USAGE = `npm run chaos -- [options]

Runs a cluster of processes with real disks and sockets, and injects faults while clients read and write. Checks
afterwards that no acknowledged write is lost, that the history is linearizable, that the events have no gap, and that
the metrics are the fold of the events.

Each process also runs a store with timers, a job and a schedule. Checks that each dispatch takes effect once and gets its
own result, that no timer is lost or doubled, that fencing tokens never go back, and that no finished slot starts again.

Each process also runs a SQLite database with a pipe, and writes to it. Checks that no acknowledged row is lost or
doubled, that the history is linearizable, and that the pipe delivers exactly the committed rows, in order.

The members compare their keys, stores and rows all the time. Checks that they never differ, and are equal in the end.

Remote stores, each in a process of its own, contend for the store's locks and dispatch over HTTP. They are killed, paused
and cut off, too. Checks that no two of them hold a lock at once, that tokens grow, and that each gets a lock in the end.
With --minutes, also checks that no lock passes on more than a second beyond its TTL, unless a fault explains it. That
needs a quiet machine.

  --minutes <count>   how long faults are injected (default 5)
  --rounds <count>    instead of --minutes: how often each kind of fault occurs, one at a time
  --nodes <count>     the number of nodes, an odd number from 3 to 9 (default 3)
  --seed <number>     the seed of the schedule (default: random, printed)
  --faults <kinds>    the kinds of faults, separated by commas (default: all); ${FAULT_KINDS.join(", ")}
  --clients <count>   the number of clients (default 12)
  --load <percent>    the load, as a share of the capacity that the run measures before its first fault (default 30)
  --rate <count>      a further limit: the calls a second of all clients of the keys together (default 400)
  --remotes <count>   the number of remote stores (default 8)
  --data <directory>  the parent directory of data and logs (default .rxraft/chaos)
  --keep              keep data and logs even if every check passes
  --json              print the report as JSON on standard output, and the rest on standard error
  --help              this text

Exit codes: 0 every check passed, 1 a check failed (data and logs are kept).
`;

const MAX_SEED = 0xffff_ffff;
const DEFAULT_MINUTES = 5;

/** Reads the command line. Returns null if it asks for help. @throws {Error} that says which flag is wrong. */
export function parseFlags(args: readonly string[]): ChaosFlags | null {
  const text = { type: "string" } as const;
  const flag = { type: "boolean" } as const;
  const { values } = parseArgs({
    args: [...args],
    options: {
      minutes: text,
      rounds: text,
      nodes: text,
      seed: text,
      faults: text,
      clients: text,
      load: text,
      rate: text,
      remotes: text,
      data: text,
      json: flag,
      keep: flag,
      help: { type: "boolean", short: "h" },
    },
  });
  if (values.help === true) return null;
  if (values.minutes !== undefined && values.rounds !== undefined)
    throw new Error("give --minutes or --rounds, not both");
  const rounds = integerFlag("rounds", values.rounds, 1, 1_000_000, null);
  const nodes = integerFlag("nodes", values.nodes, 3, 9, 3);
  if (nodes % 2 === 0)
    throw new Error(`--nodes: ${nodes} is even; use an odd number, because one node less survives as many failures`);
  return {
    nodes,
    rounds,
    minutes: rounds === null ? minutesOf(values.minutes) : null,
    seed: integerFlag("seed", values.seed, 0, MAX_SEED, Math.floor(Math.random() * 1_000_000_000)),
    faults: values.faults === undefined ? FAULT_KINDS : namingFlag("faults", () => kindsOf(values.faults ?? "")),
    clients: integerFlag("clients", values.clients, 1, 500, 12),
    load: integerFlag("load", values.load, 1, 100, 30),
    rate: integerFlag("rate", values.rate, 1, 100_000, 400),
    remotes: integerFlag("remotes", values.remotes, 0, 64, 8),
    data: values.data ?? ".rxraft/chaos",
    json: values.json === true,
    keep: values.keep === true,
  };
}

/**
 * The command that plans the same faults again. Their effect may differ, because it depends on the machine's timing.
 */
export function commandFor({ seed, nodes, faults, clients, load, rate, remotes, rounds, minutes }: ChaosFlags): string {
  const long = rounds === null ? `--minutes ${minutes ?? DEFAULT_MINUTES}` : `--rounds ${rounds}`;
  return `npm run chaos -- --seed ${seed} --nodes ${nodes} ${long} --clients ${clients} --load ${load} --rate ${rate} --remotes ${remotes}${faults.length === FAULT_KINDS.length ? "" : ` --faults ${faults.join(",")}`}`;
}

function minutesOf(text: string | undefined): number {
  const minutes = text === undefined ? DEFAULT_MINUTES : Number(text);
  if (!(minutes > 0 && minutes <= 100_000))
    throw new Error(`--minutes: ${JSON.stringify(text)} is not a number above 0 and up to 100000`);
  return minutes;
}

function kindsOf(text: string): FaultKind[] {
  return text.split(",").map((kind) => {
    if (isFaultKind(kind)) return kind;
    throw new Error(`${JSON.stringify(kind)} is not a kind of fault; the kinds are ${FAULT_KINDS.join(", ")}`);
  });
}
