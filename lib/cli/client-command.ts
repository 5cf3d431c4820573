import { printable } from "../base/printable.js";
import { TTL_MS } from "../store/coordination/claim.js";
import { isEventType } from "../events/text.js";
import { certificatesIn } from "../node/transport/tcp/tls.js";
import { KV_LIMITS } from "./kv-service/kv-machine.js";
import { checkedHost, endpointUrl, parseEndpoints, parseId, parseInteger } from "./addresses.js";
import type { ClusterClient } from "./cluster-client.js";
import type { ClientCredentials } from "./http-client.js";
import { CliError, EXIT, orUsageError, type Style, type Terminal, type Tone } from "./terminal.js";
import { readTextFile } from "./text-file.js";

/** A command that talks to a running cluster. */
export interface ClientCommand {
  /** The words that invoke the command, such as `put` or `member add`. */
  readonly name: string;
  /** The arguments in the notation of the `commander` package, such as `<key> [value]`. Default: none. */
  readonly arguments?: string;
  readonly summary: string;
  /** The options besides `COMMON_OPTIONS`. Default: none. */
  readonly options?: readonly (keyof ClientFlags)[];
  /** The default of --timeout-s, if it is not `DEFAULT_TIMEOUT_S`. */
  readonly defaultTimeoutS?: number;
  /** True if the command looks for a split brain itself. For the others, `runCheckingHistories` does. */
  readonly checksHistories?: boolean;
  /** A paragraph of the help, before the exit codes. */
  readonly details?: string;
  /** Example command lines, each with a short explanation. */
  readonly examples: readonly (readonly [call: string, why: string])[];
  /** Resolves with the exit code. @throws {CliError} */
  run(context: ClientContext): Promise<number>;
}

/** The process in which a command runs: its streams, signals and clock. */
export interface ProcessContext {
  /** Writes data to standard output without changing it. */
  write(data: string | Uint8Array): void;
  /** Like `write`, but resolves once standard output has taken all of the data, and rejects if it can't. */
  deliver(data: Uint8Array): Promise<void>;
  /** Resolves once standard output has taken all that was written to it. */
  whenWritten(): Promise<void>;
  /** Writes human-readable text to standard output. */
  readonly terminal: Terminal;
  /** Writes progress and remarks to standard error, so that they don't mix with results that are piped to a program. */
  readonly notes: Terminal;
  /** Reads standard input to its end. Resolves with null as soon as it has more than `maxBytes`. */
  readInput(maxBytes: number): Promise<Uint8Array | null>;
  /** Asks a question, and reads one line of standard input. Resolves with null if the input ends first. */
  ask(question: string): Promise<string | null>;
  /** Returns a signal that aborts on Ctrl-C. If a command never calls this, Ctrl-C ends the process at once. */
  interrupt(): AbortSignal;
  /** Resolves after `ms`, or as soon as the signal aborts. */
  pause(ms: number, signal: AbortSignal): Promise<void>;
  now(): number;
}

export interface ClientContext extends ProcessContext {
  readonly args: readonly string[];
  readonly flags: ClientFlags;
  readonly cluster: ClusterClient;
}

/** With --json, prints `value` as one line of JSON. Otherwise prints the human-readable line or lines. */
export function print(context: ClientContext, value: unknown, lines: () => string | readonly string[]): void {
  if (context.flags.json === true) printJson(context, value);
  else for (const line of [lines()].flat()) context.terminal.line(line);
}

/** `JSON.stringify` alone leaves some control characters as they are. */
export function printJson(context: ProcessContext, value: unknown): void {
  context.write(`${printable(JSON.stringify(value))}\n`);
}

export type Cell = string | readonly [tone: Tone, text: string];

/** Returns the lines of a table with aligned columns. A cell that is wider than `maxWidth` shifts only its own line. */
export function table(
  header: readonly string[],
  rows: readonly (readonly Cell[])[],
  style: Style,
  maxWidth = Infinity,
): string[] {
  const lines = [header.map((name): Cell => ["dim", name]), ...rows].map((cells) =>
    cells.map((cell) => {
      const [tone, text] = typeof cell === "string" ? (["plain", cell] as const) : cell;
      return { text: style(tone, text), width: printable(text).length };
    }),
  );
  const widths = header.map((_, column) => lines.reduce((most, line) => Math.max(most, line[column]?.width ?? 0), 0));
  return lines.map((line) =>
    line
      .map(({ text, width }, column) => text + " ".repeat(Math.max(0, Math.min(widths[column] ?? 0, maxWidth) - width)))
      .join("  ")
      .trimEnd(),
  );
}

/** The options of all client commands. A command accepts `COMMON_OPTIONS` plus its own `ClientCommand.options`. */
export interface ClientFlags {
  readonly endpoint?: readonly string[];
  readonly ca?: string;
  readonly tokenFile?: string;
  readonly json?: boolean;
  readonly timeoutS?: number;
  readonly consistency?: "linearizable" | "lease" | "stale";
  readonly maxStalenessMs?: number;
  readonly node?: readonly string[];
  readonly type?: readonly string[];
  readonly all?: boolean;
  readonly since?: "start" | "now";
  readonly count?: number;
  readonly check?: boolean;
  readonly watch?: boolean;
  readonly interval?: number;
  readonly to?: string;
  readonly wait?: boolean;
  readonly http?: string;
  readonly learner?: boolean;
  readonly priority?: number;
  readonly expected?: number;
  readonly force?: boolean;
  readonly compact?: boolean;
  readonly shrink?: boolean;
  readonly limit?: number;
  readonly after?: string;
  readonly offset?: number;
  readonly path?: string;
  readonly file?: string;
  readonly write?: boolean;
  readonly key?: string;
  readonly ifAbsent?: boolean;
  readonly ifRevision?: number;
  readonly yes?: boolean;
  readonly ttl?: number;
  readonly ttlS?: number;
  readonly waitS?: number;
  readonly noWait?: boolean;
}

export const COMMON_OPTIONS = ["json", "endpoint", "ca", "tokenFile", "timeoutS"] as const;

/** The HTTP addresses of the nodes that `rxraft cluster` runs by default. */
export const DEFAULT_ENDPOINTS: readonly string[] = ["127.0.0.1:8101", "127.0.0.1:8102", "127.0.0.1:8103"];
export const DEFAULT_TIMEOUT_S = 10;
/** The timeout of `member add --wait` and of `compare`, which take long if the state is large. */
export const DEFAULT_WAIT_S = 300;
export const DEFAULT_INTERVAL_MS = 1000;
export const DEFAULT_LIST_LIMIT = 100;

/**
 * Reads the CA certificate and the access token. The token comes from a file or the environment. There is no option for
 * the token itself, because other users of the machine can see a command line.
 * @throws {CliError} with exit code 2.
 */
export async function credentialsOf(
  { ca, tokenFile, endpoint = DEFAULT_ENDPOINTS }: ClientFlags,
  env: NodeJS.ProcessEnv,
): Promise<ClientCredentials> {
  const authority = ca === undefined ? {} : { ca: await readTextFile("--ca", ca) };
  if (authority.ca !== undefined) orUsageError(() => certificatesIn("the --ca file", authority.ca));
  const secret = (
    tokenFile === undefined ? (env["RXRAFT_TOKEN"] ?? "") : await readTextFile("--token-file", tokenFile)
  ).trim();
  if (secret === "" && tokenFile === undefined) return authority;
  if (!/^[!-~]+$/.test(secret))
    throw new CliError(
      `${tokenFile ?? "RXRAFT_TOKEN"} must hold one token: ASCII characters without spaces`,
      EXIT.usage,
    );
  return { ...authority, token: { secret, urls: endpoint.map((each) => endpointUrl(each)) } };
}

export interface OptionSpec {
  /** The option in the notation of the `commander` package, such as `--limit <count>`. */
  readonly flags: string;
  readonly description: string;
  /** @throws {Error} with a sentence for the user. */
  readonly parse?: (text: string) => unknown;
  readonly choices?: readonly string[];
  /** The environment variable that gives the value when the option is missing. */
  readonly env?: string;
}

export const OPTIONS: Readonly<Record<keyof ClientFlags, OptionSpec>> = {
  endpoint: {
    flags: "--endpoint <address,…>",
    description: `HTTP addresses of one or more nodes, as host:port or as URLs such as https://host:3000/raft; the command finds the other nodes itself (default: ${DEFAULT_ENDPOINTS.join(",")})`,
    parse: (text: string) => parseEndpoints(text).map(checkedHost),
    env: "RXRAFT_ENDPOINT",
  },
  ca: {
    flags: "--ca <file>",
    description: "PEM file with the authority that has signed the HTTPS certificates of the nodes",
    env: "RXRAFT_CA",
  },
  tokenFile: {
    flags: "--token-file <file>",
    description: "file with your access token (default: the token in the environment variable RXRAFT_TOKEN)",
  },
  json: { flags: "--json", description: "print JSON, for programs" },
  timeoutS: timeoutOption(),
  consistency: {
    flags: "--consistency <level>",
    description:
      "linearizable (default): sees every acknowledged write; lease: the leader answers without asking the other nodes, which is just as safe if all clocks run at nearly the same speed; stale: what one node has, which may be old",
    choices: ["linearizable", "lease", "stale"],
  },
  maxStalenessMs: {
    flags: "--max-staleness-ms <ms>",
    description: "with --consistency stale: how old the answer may be",
    parse: integer(1, 86_400_000),
  },
  node: { flags: "--node <id,…>", description: "only these nodes", parse: idList },
  type: { flags: "--type <Kind,…>", description: "only these kinds of event", parse: kindList },
  all: { flags: "--all", description: "every kind of event, not only the essential kinds" },
  since: {
    flags: "--since <moment>",
    description:
      "now (default): show only what is new; start: first replay the past, as far as the nodes still have it",
    choices: ["start", "now"],
  },
  count: {
    flags: "--count <events>",
    description: "end after this many events or transitions",
    parse: integer(1, 1_000_000_000),
  },
  check: { flags: "--check", description: "exit with 1 if there is any problem, or no node answers" },
  watch: { flags: "--watch", description: "refresh until Ctrl-C" },
  interval: {
    flags: "--interval <ms>",
    description: `with --watch: the time between two refreshes (default: ${DEFAULT_INTERVAL_MS})`,
    parse: integer(50, 3_600_000),
  },
  to: { flags: "--to <id>", description: "the new leader (default: the most up-to-date voter)", parse: parseId },
  wait: {
    flags: "--wait",
    description: `wait until the node has caught up, and show its progress; --timeout-s is then ${DEFAULT_WAIT_S} by default`,
  },
  http: {
    flags: "--http <address>",
    description:
      "HTTP address of the node, as port or host:port with an optional path, or as a URL; the configuration stores it, so that clients can find the node",
  },
  learner: {
    flags: "--learner",
    description: "add a learner, which receives the log but does not vote; `rxraft member promote` makes it a voter",
  },
  priority: {
    flags: "--priority <number>",
    description:
      "a leader hands leadership to a voter with a higher priority once the voter's log is complete (default: 0)",
    parse: integer(0, 1_000_000),
  },
  expected: {
    flags: "--expected <index>",
    description:
      "refuse the change unless the current configuration has this index; `rxraft member list` shows the index",
    parse: integer(0, Number.MAX_SAFE_INTEGER),
  },
  force: {
    flags: "--force",
    description:
      "make the change even if too few of the new voters are up; the cluster then waits for them, perhaps for ever",
  },
  compact: { flags: "--compact", description: "also delete the log entries that the snapshot covers" },
  shrink: {
    flags: "--shrink",
    description: `also shrink the SQLite files, one member at a time; --timeout-s is then ${DEFAULT_WAIT_S} by default, for each`,
  },
  limit: {
    flags: "--limit <count>",
    description: `the greatest number of keys, items or rows to list (default: ${DEFAULT_LIST_LIMIT})`,
    parse: integer(1, 1_000_000),
  },
  after: { flags: "--after <key>", description: "list only the keys that sort after this one" },
  offset: {
    flags: "--offset <count>",
    description: "skip this many items, or characters of a text (default: 0)",
    parse: integer(0, 1_000_000_000_000),
  },
  path: { flags: "--path <path>", description: "print only this part of the answer, such as answer.0.title" },
  file: { flags: "--file <file>", description: "file with the statements, in UTF-8, or UTF-16 with a BOM" },
  write: { flags: "--write", description: "keep the changes; without it, they are counted and rolled back" },
  key: {
    flags: "--key <key>",
    description:
      "with --write: an idempotency key, with which a repeated command takes effect only once (default: a random one)",
  },
  yes: { flags: "--yes", description: "don't ask for confirmation (for scripts)" },
  ttl: {
    flags: "--ttl <seconds>",
    description: `if the cluster hears nothing from this process for so long, it passes the lock on (default: ${TTL_MS.default / 1000})`,
    parse: integer(TTL_MS.min / 1000, TTL_MS.max / 1000),
  },
  ttlS: {
    flags: "--ttl-s <seconds>",
    description: "delete the key after this time, unless it is written again (default: keep it)",
    parse: integer(1, KV_LIMITS.maxTtlMs / 1000),
  },
  waitS: {
    flags: "--wait-s <seconds>",
    description: "give up if the lock is not free within this time (default: wait until it is)",
    parse: integer(0, 2_000_000),
  },
  noWait: { flags: "--no-wait", description: "give up at once if somebody holds the lock" },
  ifAbsent: { flags: "--if-absent", description: "write the key only if it does not exist" },
  ifRevision: {
    flags: "--if-revision <number>",
    description: "change the key only if it has this revision",
    parse: integer(1, Number.MAX_SAFE_INTEGER),
  },
};

export function timeoutOption(defaultS = DEFAULT_TIMEOUT_S): OptionSpec {
  return {
    flags: "--timeout-s <seconds>",
    description: `how long to retry before the command gives up (default: ${defaultS})`,
    parse: integer(1, 86_400),
  };
}

function integer(min: number, max: number): (text: string) => number {
  return (text) => parseInteger(text, min, max);
}

function idList(text: string): string[] {
  return text.split(",").map((id) => parseId(id.trim()));
}

function kindList(text: string): string[] {
  const kinds = text.split(",").map((kind) => kind.trim());
  const unknown = kinds.find((kind) => !isEventType(kind));
  if (unknown === undefined) return kinds;
  throw new Error(
    `${JSON.stringify(unknown)} is not a kind of event; docs/reference/events.md lists all kinds, such as NewLeader`,
  );
}
