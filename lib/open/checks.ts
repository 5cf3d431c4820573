/**
 * Checks the options of the functions in open.ts, before anything is opened. Types are checked too, because the caller
 * may be plain JavaScript. Each exported function throws a ConfigError that lists the problems.
 */
import { collectProblems, unknownOptions } from "../base/check.js";
import { ConfigError, type ConfigProblem } from "../base/errors.js";
import { misspeltOptions, nearestName } from "../base/nearest-name.js";
import { isRecord } from "../core/is-record.js";
import { NODE_OPTIONS, type NodeOptions, resolveOptions } from "../node/engine/options.js";
import { reporterProblems } from "../events/reporter.js";
import type { OpenNodeOptions, OpenReplicatedOptions } from "./open.js";
import { migrationProblems } from "../store/reducer/migrations.js";
import { queryProblems } from "../store/queries/runner.js";
import { DEFAULT_SESSION_LIMITS } from "../store/sessions/session-limits.js";
import type { TcpTransportOptions } from "../node/transport/tcp/options.js";

type Unchecked = Readonly<Record<string, unknown>>;

const ADAPTER_OPTIONS = ["storage", "transport"];

const DURABLE_OPTIONS = Object.keys({
  dataDir: true,
  listen: true,
  secret: true,
  tls: true,
  isolate: true,
} satisfies Record<Exclude<keyof OpenNodeOptions<unknown, unknown>, keyof NodeOptions<unknown, unknown>>, true>);

const STORE_OPTIONS = Object.keys({
  node: true,
  reducer: true,
  initial: true,
  context: true,
  result: true,
  version: true,
  versionOf: true,
  migrations: true,
  queries: true,
  comparable: true,
  stateCodec: true,
  sessions: true,
  onCreated: true,
} satisfies Record<keyof OpenReplicatedOptions<unknown, unknown>, true>);

/** The options that are objects with methods. */
const METHODS = {
  storage: ["open", "append", "read", "close"],
  transport: ["start", "send", "stop"],
  stateMachine: ["apply", "snapshot", "restore", "reset"],
  commandCodec: ["encode", "decode"],
  stateCodec: ["encode", "decode"],
  clock: ["now", "wallTime", "schedule", "yield"],
};

const CALLBACKS = ["result", "comparable", "onCreated", "onUnhandledError", "turnObserver"];

/** Checks the options of `createRaftNode`. */
export function checkCreateOptions(options: unknown): void {
  const advice =
    "it applies only with files and TCP; use openRaftNode or openReplicated without `storage` and `transport`";
  const problems = misplaced(options, DURABLE_OPTIONS, advice);
  problems.push(...misspeltOptions(options, NODE_OPTIONS));
  if (isRecord(options)) problems.push(...typeProblems(options), ...valueProblems(options));
  refuse(problems);
}

/** Checks the options of `openRaftNode`. */
export async function checkOpenOptions(options: unknown): Promise<void> {
  const problems = [
    ...misplaced(options, ADAPTER_OPTIONS, "a node with `dataDir` uses files and TCP; drop this option or `dataDir`"),
    ...misplaced(options, ["onCreated"], "pass the function as the second argument"),
    ...misspeltOptions(options, [
      ...DURABLE_OPTIONS,
      ...NODE_OPTIONS.filter((name) => !ADAPTER_OPTIONS.includes(name)),
    ]),
  ];
  if (!isRecord(options)) return refuse(problems);
  const { dataDir, isolate = true } = options;
  if (typeof dataDir !== "string" || dataDir === "") {
    const allowed = 'the path of a directory, such as "./data/a", because the node keeps its log on disk';
    problems.push({ option: "dataDir", value: dataDir, allowed });
  }
  if (typeof isolate !== "boolean") problems.push({ option: "isolate", value: isolate, allowed: "true or false" });
  for (const option of ["clock", "turnObserver"]) {
    const allowed =
      "undefined, because functions can't be sent to the node's thread; to use this option, set `isolate` to false";
    if (options["isolate"] === true && options[option] !== undefined)
      problems.push({ option, value: options[option], allowed });
  }
  problems.push(...(await networkProblems(options)), ...typeProblems(options));
  refuse([...problems, ...valueProblems({ ...options, storage: {}, transport: {} })]);
}

/** Checks the second argument of `openRaftNode`. */
export function checkOnCreated(onCreated: unknown): void {
  refuse(typeProblems({ onCreated: onCreated ?? undefined }));
}

/** Checks the options of `openReplicated`. The values inside `node` are checked when the node is created. */
export function checkStoreOptions(options: unknown): void {
  const nodeNames = [...DURABLE_OPTIONS, ...NODE_OPTIONS.filter((name) => name !== "stateMachine")];
  const problems = misspeltOptions(options, STORE_OPTIONS).map((problem) => {
    const nearest = nearestName(problem.option, [...STORE_OPTIONS, ...nodeNames]) ?? "";
    const isForNode = problem.isUnknown === true && nodeNames.includes(nearest);
    return isForNode ? { ...problem, allowed: `move it into \`node\`, as node.${nearest}` } : problem;
  });
  if (!isRecord(options)) return refuse(problems);
  const { node, reducer, initial, context = false, sessions = {} } = options;
  if (isRecord(node))
    problems.push(
      ...misplaced(node, STORE_OPTIONS, "move it out of `node`, one level up", "node."),
      ...misplaced(node, ["stateMachine"], "a store runs its `reducer`; use openRaftNode for a state machine", "node."),
      ...misspeltOptions(node, nodeNames, "node"),
      ...typeProblems(node, "node."),
    );
  else problems.push({ option: "node", value: node, allowed: "the options of this node: { id, peers, dataDir }" });
  if (typeof reducer !== "function")
    problems.push({ option: "reducer", value: reducer, allowed: "a function (state, action) => nextState" });
  if (initial === undefined)
    problems.push({ option: "initial", value: initial, allowed: "the state before the first action, or null" });
  if (typeof context !== "boolean") problems.push({ option: "context", value: context, allowed: "true or false" });
  problems.push(...migrationProblems(options), ...queryProblems(options["queries"]));
  problems.push(...unknownOptions(sessions, Object.keys(DEFAULT_SESSION_LIMITS), "sessions"));
  refuse([...problems, ...typeProblems(options)]);
}

async function networkProblems({ peers, listen, secret, tls }: Unchecked): Promise<ConfigProblem[]> {
  const { addressProblems, tcpSettings } = await import("../node/transport/tcp/options.js");
  const addresses = Object.entries(isRecord(peers) ? peers : {}).flatMap(([id, peer]) => {
    const address = isRecord(peer) ? peer["address"] : peer;
    return typeof address === "string" ? [[id, address] as const] : [];
  });
  // `checkFirstStart` judges the hosts, once it is known that the node will use them.
  const problems = addressProblems("peers", addresses, { allowsAnyPort: true, allowsAnyHost: true });
  if (peers === undefined && listen === undefined) {
    const allowed =
      'the nodes of a new cluster, such as { a: "127.0.0.1:7101" }; to join a cluster, pass `listen` instead';
    problems.push({ option: "peers", value: peers, allowed });
  }
  // Without `listen`, the node listens on its address in `peers`. That address is checked above, so a valid dummy
  // address stands in for it here.
  collectProblems(problems, () => tcpSettings({ listen: listen ?? "localhost:0", secret, tls } as TcpTransportOptions));
  return problems;
}

/** Returns a problem for each of `names` found in `options`. These are real options, passed in the wrong place. */
function misplaced(options: unknown, names: readonly string[], advice: string, prefix = ""): ConfigProblem[] {
  return names
    .filter((name) => isRecord(options) && name in options)
    .map((name) => ({ option: prefix + name, value: undefined, allowed: advice, isUnknown: true }));
}

function typeProblems(options: Unchecked, prefix = ""): ConfigProblem[] {
  const problems: ConfigProblem[] = [];
  for (const [name, methods] of Object.entries(METHODS)) {
    const value = options[name];
    const missing = methods.filter((method) => typeof (value as Unchecked | null)?.[method] !== "function");
    if (value !== undefined && missing.length > 0)
      problems.push({ option: prefix + name, value, allowed: `an object that has ${missing.join("(), ")}()` });
  }
  problems.push(...reporterProblems(options["reporter"], `${prefix}reporter`));
  for (const name of CALLBACKS) {
    const value = options[name];
    if (value !== undefined && typeof value !== "function")
      problems.push({ option: prefix + name, value, allowed: "a function" });
  }
  return problems;
}

function valueProblems(options: Unchecked): ConfigProblem[] {
  const problems: ConfigProblem[] = [];
  collectProblems(problems, () => resolveOptions({ ...options, commandCodec: {} } as NodeOptions<unknown, unknown>));
  return problems;
}

/**
 * Throws if there are problems. Reports only the first problem of each option, so callers must put the most specific
 * problems first.
 */
function refuse(problems: readonly ConfigProblem[]): void {
  const distinct = problems.filter((problem) => problems.find(({ option }) => option === problem.option) === problem);
  if (distinct.length > 0) throw new ConfigError(distinct);
}
