import { Command, CommanderError, InvalidArgumentError, Option } from "commander";
import { TTL_MS } from "../store/coordination/claim.js";
import {
  checkedHost,
  parseAddress,
  parseHosts,
  parseId,
  parseInteger,
  parseKnownAddress,
  parsePeers,
} from "./addresses.js";
import {
  campaignCommand,
  initCommand,
  memberAddCommand,
  memberDemoteCommand,
  memberListCommand,
  memberPromoteCommand,
  memberRemoveCommand,
  memberSetAddressCommand,
  pauseCommand,
  resumeCommand,
  stepDownCommand,
  transferCommand,
} from "./admin-commands.js";
import {
  type ClientCommand,
  type ClientFlags,
  COMMON_OPTIONS,
  credentialsOf,
  DEFAULT_ENDPOINTS,
  DEFAULT_TIMEOUT_S,
  DEFAULT_WAIT_S,
  OPTIONS,
  type OptionSpec,
  type ProcessContext,
  timeoutOption,
} from "./client-command.js";
import { ClusterClient, REPLY_MARGIN_MS } from "./cluster-client.js";
import type { ClusterFlags } from "./cluster-command.js";
import { compareCommand } from "./compare-command.js";
import { eventsCommand } from "./events-command.js";
import type { ImportFlags } from "./database-commands.js";
import { HttpClient } from "./http-client.js";
import { queryCommand, stateCommand, transitionsCommand } from "./inspect-commands.js";
import { delCommand, getCommand, listCommand, putCommand } from "./kv-commands.js";
import { lockCommand, locksCommand } from "./lock-commands.js";
import { backupCommand, type RecoverFlags, type RestoreFlags } from "./recovery-commands.js";
import { resetPipeCommand, skipTransitionCommand } from "./pipe-command.js";
import { resetScheduleCommand } from "./schedule-command.js";
import type { ServeFlags } from "./serve.js";
import { snapshotCommand } from "./snapshot-command.js";
import { runCheckingHistories } from "./split-brain.js";
import { sqlCommand } from "./sql-command.js";
import { statusCommand } from "./status-command.js";
import { EXIT, shortMessageOf } from "./terminal.js";
import { pathOf } from "./text-file.js";
import { upgradeCommand } from "./upgrade-command.js";
import { watchCommand } from "./watch-command.js";

/** The functions behind the commands. Each resolves with the exit code. */
export interface Actions {
  serve(flags: ServeFlags): Promise<number>;
  cluster(flags: ClusterFlags): Promise<number>;
  recover(flags: RecoverFlags): Promise<number>;
  restore(file: string, flags: RestoreFlags): Promise<number>;
  import(database: string, backup: string, flags: ImportFlags): Promise<number>;
  export(backup: string, database: string): Promise<number>;
  client(command: ClientCommand, args: readonly string[], flags: ClientFlags): Promise<number>;
}

interface Streams {
  readonly out: (text: string) => void;
  readonly err: (text: string) => void;
}

/**
 * Parses the command line and runs the command. Resolves with the exit code, or rejects if the command throws.
 * @param args the command-line arguments, as in `process.argv.slice(2)`.
 */
export async function runProgram(
  args: readonly string[],
  version: string,
  actions: Actions,
  streams: Streams,
): Promise<number> {
  let exitCode: number = EXIT.ok;
  const hint = args[0] === lockCommand.name ? COMMAND_HINT : HYPHEN_HINT;
  const program = new Command("rxraft")
    .description("A replicated key-value store: run a node or a local cluster, or talk to a running cluster.")
    .version(version)
    .enablePositionalOptions(!asksForVersion(args))
    .configureOutput({
      writeOut: streams.out,
      writeErr: streams.err,
      outputError: (text, write) => write(text.includes("unknown option") ? `${text}${hint}` : text),
    })
    .showHelpAfterError("(add --help for help)")
    .addHelpText("after", EXIT_CODES)
    .exitOverride();
  const exitWith = async (running: Promise<number>): Promise<void> => void (exitCode = await running);
  // Each command inherits the settings above when it is added.
  addServe(program).action((flags: ServeFlags) => exitWith(actions.serve(flags)));
  addCluster(program).action((flags: ClusterFlags) => exitWith(actions.cluster(flags)));
  for (const command of CLIENT_COMMANDS) {
    addClientCommand(program, command, (operands, flags) => {
      if (command === lockCommand && !endsWith(args, operands.slice(1)))
        program.error(`error: it is unclear which arguments belong to the command\n${COMMAND_HINT.trimEnd()}`);
      return exitWith(actions.client(command, operands, flags));
    });
  }
  addRestore(program).action((file: string, flags: RestoreFlags) => exitWith(actions.restore(file, flags)));
  addRecover(program).action((flags: RecoverFlags) => exitWith(actions.recover(flags)));
  addImport(program).action((database: string, backup: string, flags: ImportFlags) =>
    exitWith(actions.import(database, backup, flags)),
  );
  addExport(program).action((backup: string, database: string) => exitWith(actions.export(backup, database)));
  try {
    await program.parseAsync(expandHelp(args), { from: "user" });
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    if (error.exitCode !== 0) return EXIT.usage;
    const [name, key = "-"] = program.args;
    if ((name !== putCommand.name && name !== lockCommand.name) || key.startsWith("-")) return EXIT.ok;
    // In `put key "$VALUE"`, the value may be -h. A script must not take the help for success.
    const undone = name === lockCommand.name ? "run" : "stored";
    streams.err(`error: nothing was ${undone}, because an argument asks for help\n${hint}`);
    return EXIT.usage;
  }
  return exitCode;
}

const HYPHEN_HINT = "(if a key or value begins with a hyphen, write -- before it, and the options before the --)\n";
const COMMAND_HINT = "(write -- before the command, and the options of rxraft before the --)\n";

function endsWith(args: readonly string[], last: readonly string[]): boolean {
  return last.every((each, i) => each === args[args.length - last.length + i]);
}

/**
 * By default, `commander` prints the version for any argument that begins with -V, wherever it stands. Here it must be
 * the whole argument, and a command that takes keys or a command line must have no other.
 */
function asksForVersion(args: readonly string[]): boolean {
  const takesKeys = [putCommand, getCommand, delCommand, listCommand, watchCommand, lockCommand].some(
    ({ name }) => name === args[0],
  );
  return (!takesKeys || args.length === 2) && (args.includes("-V") || args.includes("--version"));
}

/** Turns `help member add` into `member add --help`, because `commander` accepts only one word after `help`. */
function expandHelp(args: readonly string[]): readonly string[] {
  const [first, ...path] = args;
  return first === "help" && path.length > 1 ? [...path, "--help"] : args;
}

function addServe(program: Command): Command {
  return program
    .command("serve")
    .description("Run one node, which stores its data on disk and serves the key-value store over HTTP.")
    .requiredOption("--id <id>", "name of this node; never change it for an existing data directory", parsed(parseId))
    .option(
      "--peers <id=host:port/http-port,…>",
      "start a new cluster: Raft address and HTTP port (or HTTP host:port) of every node, including this node; give all nodes the same list",
      parsed(parsePeers),
    )
    .addOption(new Option("--join", "join a cluster: a new node waits for `rxraft member add`").conflicts("peers"))
    .addOption(
      new Option(
        "--founding <mode>",
        "when empty nodes bootstrap the cluster of --peers: once all are up (auto, the default if all are on loopback), or only at `rxraft init` (manual)",
      ).choices(["auto", "manual"]),
    )
    .option(
      "--listen <host:port>",
      "Raft address of this node (default: its address in --peers; required with --join)",
      parsed(parseKnownAddress),
    )
    .requiredOption(
      "--data <directory>",
      "directory for the log, vote and snapshots of this node; two nodes can't share a directory",
    )
    .addOption(
      new Option("--http <host:port>", "HTTP address; port 0 takes any free port")
        .argParser(parsed((text) => parseAddress(checkedHost(text))))
        .default({ host: "127.0.0.1", port: 8101 }, "127.0.0.1:8101"),
    )
    .option(
      "--cluster-id <id>",
      "name of the cluster; nodes refuse messages of other clusters",
      parsed(parseId),
      "rxraft",
    )
    .addOption(
      new Option(
        "--secret-file <file>",
        "file with a secret that all nodes share, such as the output of `openssl rand -hex 32`; it authenticates and encrypts the connections between the nodes (default: the secret in the environment variable RXRAFT_SECRET)",
      ).conflicts(["tlsCa", "tlsCert", "tlsKey"]),
    )
    .option(
      "--tls-ca <file>",
      "PEM file with the CA certificate, the same for all nodes; --tls-ca, --tls-cert and --tls-key together turn on TLS between the nodes",
    )
    .option(
      "--tls-cert <file>",
      "PEM file with the certificate of this node; its subject alternative names must include the URI rxraft://<cluster id>/<node id>",
    )
    .option("--tls-key <file>", "PEM file with the private key of this node")
    .option("--http-cert <file>", "PEM file with the certificate shown to clients; with --http-key, turns on HTTPS")
    .option("--http-key <file>", "PEM file with the private key of --http-cert")
    .addOption(
      new Option(
        "--plain-http",
        "serve HTTP beyond loopback without TLS, so that tokens and data cross the network in plain text",
      ).conflicts(["httpCert", "httpKey"]),
    )
    .option(
      "--tokens <file>",
      "file with a line `<read|write|admin> <token> [name=<name for the log>]` for each client",
    )
    .addOption(
      new Option(
        "--trust-loopback",
        "in place of --tokens: every client on loopback may do everything, even one behind a proxy on this machine; other clients get only health and metrics",
      ).conflicts("tokens"),
    )
    .option(
      "--allowed-hosts <name,…>",
      "host names that clients may use besides localhost and the members' names, such as kv.example.com, *.example.com or *",
      parsed(parseHosts),
    )
    .option(
      "--http-idle-timeout-ms <ms>",
      "how long a connection may idle between requests; set it above your load balancer's idle timeout (default: 75000)",
      integer(1, 86_400_000),
    )
    .option(
      "--election-timeout-ms <ms>",
      "shortest time without a leader before an election (default: 500)",
      integer(10, 600_000),
    )
    .option(
      "--election-timeout-max-ms <ms>",
      "longest time without a leader before an election (default: twice the shortest)",
      integer(11, 1_200_000),
    )
    .option(
      "--snapshot-entries <count>",
      "take a snapshot after this many log entries, or after 64 MiB of log (default: 100000)",
      integer(1, 1_000_000_000),
    )
    .option(
      "--keep-entries <count>",
      "after a snapshot, keep this many of the log entries that it covers, for followers that lag (default: 10000, or --snapshot-entries if that is smaller)",
      integer(0, 1_000_000_000),
    )
    .option(
      "--quota-mib <MiB>",
      "refuse puts that would make the store larger; keys and values count, and 512 bytes for each key (default: an eighth of the memory, at most a quarter of the heap)",
      integer(1, 100_000_000),
    )
    .option(
      "--event-buffer <count>",
      "events to keep for clients that lag or reconnect (default: 16384)",
      integer(1, 10_000_000),
    )
    .option("--stop-timeout-ms <ms>", "how long a shutdown may take", integer(0, 600_000), 5000)
    .addOption(
      new Option("--log-format <format>", "format of the log (default: text on a terminal, otherwise json)").choices([
        "json",
        "text",
      ]),
    )
    .addHelpText("after", SERVE_HELP);
}

function addCluster(program: Command): Command {
  return program
    .command("cluster")
    .description("Run a cluster of three nodes on this machine and show their events.")
    .option(
      "--data <directory>",
      "directory for the data and the logs of the nodes",
      (path) => pathOf("--data", path),
      ".rxraft",
    )
    .option("--raft-port <first>", "first of three consecutive ports for Raft", integer(1, 65_533), 7101)
    .option("--http-port <first>", "first of three consecutive ports for HTTP", integer(1, 65_533), 8101)
    .option("--cluster-id <id>", "name of the cluster", parsed(parseId), "rxraft-local")
    .option("--all", "show every event, not only the essential events", false)
    .option("--check", "test a cluster with fresh data on free ports, then end", false)
    .option("--keys <count>", "with --check: the number of keys to write", integer(100, 10_000_000), 10_000)
    .option("--deadline-s <seconds>", "with --check: fail if the test takes longer", integer(1, 86_400), 180)
    .addHelpText("after", CLUSTER_HELP);
}

function addRestore(program: Command): Command {
  return program
    .command("restore")
    .description("Begin a new cluster with the state of a backup. Every write after the backup is lost.")
    .argument("<file>", "a file that `rxraft backup` or `rxraft import` has written")
    .requiredOption("--id <id>", "the node that gets the backup: the id in --peers that sorts first", parsed(parseId))
    .requiredOption(
      "--peers <id=host:port/http-port,…>",
      "every node of the new cluster, as for `rxraft serve`",
      parsed(parsePeers),
    )
    .requiredOption("--data <directory>", "data directory of this node; it must hold no data")
    .option("--cluster-id <id>", "the clusterId with which the nodes will start", parsed(parseId), "rxraft")
    .addOption(lockWaitOption())
    .addOption(optionOf(OPTIONS.yes))
    .addHelpText("after", RESTORE_HELP);
}

function addImport(program: Command): Command {
  return program
    .command("import")
    .description("Turn a SQLite file into a backup, with which `rxraft restore` begins a cluster of openDatabase.")
    .argument("<database>", "the SQLite file; it stays untouched")
    .argument("<backup>", "the file to write; it must not exist")
    .option(
      "--migrations <count>",
      "required: how many of your program's migrations the file has had",
      integer(0, 100_000),
    )
    .addHelpText("after", IMPORT_HELP);
}

function addExport(program: Command): Command {
  return program
    .command("export")
    .description("Turn the backup of a SQLite service into a plain SQLite file.")
    .argument("<backup>", "a file that `rxraft backup` has written")
    .argument("<database>", "the file to write; it must not exist")
    .addHelpText("after", EXPORT_HELP);
}

function addRecover(program: Command): Command {
  return program
    .command("recover")
    .description("Repair the data directory of a stopped node whose cluster can't elect a leader any more.")
    .requiredOption("--data <directory>", "data directory of the node")
    .option(
      "--addresses <id=host:port/http-port,…>",
      "use this on every node if the members' addresses have changed. It stores the new addresses and loses no data",
      parsed(parsePeers),
    )
    .addOption(
      new Option(
        "--lost-majority",
        "use this on one node if a majority of the voters has lost its data for good. The cluster starts again from this node's data, so writes that never reached this node are lost",
      ).conflicts("addresses"),
    )
    .addOption(lockWaitOption().conflicts("addresses"))
    .addOption(optionOf(OPTIONS.yes))
    .addHelpText("after", RECOVER_HELP);
}

function lockWaitOption(): Option {
  return new Option(
    "--lock-wait-s <seconds>",
    `grant no lock for this long after the start, because the data may not know its holder (default: the longest TTL in the data, and at least ${TTL_MS.default / 1000})`,
  ).argParser(integer(0, TTL_MS.max / 1000));
}

/** Adds a command to the program, or to its group: `member add` belongs to the group `member`. */
function addClientCommand(
  program: Command,
  spec: ClientCommand,
  run: (args: readonly string[], flags: ClientFlags) => Promise<void>,
): void {
  const [name = "", groupName] = spec.name.split(" ").reverse();
  const command = groupOf(program, groupName).command(name).description(spec.summary);
  if (spec.arguments !== undefined) command.arguments(spec.arguments);
  const options = { ...OPTIONS, timeoutS: timeoutOption(spec.defaultTimeoutS) };
  for (const option of [...(spec.options ?? []), ...COMMON_OPTIONS]) command.addOption(optionOf(options[option]));
  const width = Math.max(...spec.examples.map(([call]) => call.length));
  const examples = spec.examples.map(([call, why]) => `  ${why === "" ? call : `${call.padEnd(width)}   ${why}`}`);
  command.addHelpText("after", `${spec.details ?? ""}${EXIT_CODES}\n\nExamples:\n${examples.join("\n")}`);
  command.action(async () => {
    const args = command.processedArgs.flat().filter((each): each is string => typeof each === "string");
    await run(args, command.opts<ClientFlags>());
  });
}

function groupOf(program: Command, name: string | undefined): Command {
  if (name === undefined) return program;
  const existing = program.commands.find((command) => command.name() === name);
  return existing ?? program.command(name).description("Show or change the members of the cluster.");
}

function optionOf({ flags, description, parse, choices, env }: OptionSpec): Option {
  const option = new Option(flags, description);
  option.negate = false; // `--no-wait` is a flag of its own, and gives `wait` no default
  if (parse !== undefined) option.argParser(parsed(parse));
  if (choices !== undefined) option.choices(choices);
  return env === undefined ? option : option.env(env);
}

const EXIT_CODES = `
Exit codes: 0 done, 1 failed or refused, 2 wrong usage, 3 no node can answer, or there is no leader (retry later),
4 the request may or may not have taken effect (check before you repeat it), 130 interrupted.`;

const SERVE_HELP = `
GET / on the HTTP address lists the HTTP resources.
Changes to the secret, certificate and token files take effect within three seconds, or at once after SIGHUP.
SIGINT or SIGTERM stops the node once the requests in progress have finished; a second signal ends it at once.
Exit codes: 0 stopped, 1 the node failed or could not start, 2 wrong usage, 130 ended by a second signal.

Examples:
  rxraft serve --id a --peers a=10.0.0.1:7101/8101,b=10.0.0.2:7101/8101,c=10.0.0.3:7101/8101 --data ./data --http 0.0.0.0:8101 --plain-http --tokens ./tokens --secret-file ./secret
  rxraft serve --id d --join --listen 10.0.0.4:7101 --data ./data --http 0.0.0.0:8101 --plain-http --tokens ./tokens --secret-file ./secret
  rxraft member add d 10.0.0.4:7101 --http 10.0.0.4:8101 --wait --endpoint 10.0.0.1:8101`;

const CLUSTER_HELP = `
Ctrl-C stops the three nodes. The next start continues with their data.
Exit codes: 0 stopped, 1 failed, 2 wrong usage, 130 ended by a second Ctrl-C.

--check writes through all nodes, kills and restarts the leader, moves leadership and replaces a
node. Then it reads every acknowledged write back from each node, and looks for gaps in the events.
Exit codes: 0 passed, 1 failed (data and logs are kept), 2 wrong usage, 130 interrupted.

Examples:
  rxraft cluster --check                   test this machine and this installation
  rxraft cluster                           run until Ctrl-C
  rxraft cluster --http-port 9000 --all    other ports, every event`;

const RESTORE_HELP = `
Run the command on one node. The other nodes join when they start with empty directories.
Exit codes: 0 done, 1 failed or declined, 2 wrong usage.

Examples:
  rxraft restore monday.backup --id a --data ./data --peers a=10.0.0.1:7101/8101,b=10.0.0.2:7101/8101,c=10.0.0.3:7101/8101`;

const IMPORT_HELP = `
Stop the program that writes to the file first. The command needs the package better-sqlite3.
Exit codes: 0 done, 1 failed, 2 wrong usage.

Examples:
  rxraft import app.sqlite app.backup --migrations 3    the cluster goes on with migration 4`;

const EXPORT_HELP = `
The file has no timers, locks or idempotency keys. The command needs the package better-sqlite3.
Exit codes: 0 done, 1 failed, 2 wrong usage.

Examples:
  rxraft export monday.backup monday.sqlite`;

const RECOVER_HELP = `
The command says what may be lost, and asks before it acts. If no node has intact data, use \`rxraft restore\`.
Exit codes: 0 done, 1 failed or declined, 2 wrong usage.

Examples:
  rxraft recover --data ./data --addresses a=10.0.1.1:7101/8101,b=10.0.1.2:7101/8101,c=10.0.1.3:7101/8101
  rxraft recover --data ./data --lost-majority`;

function integer(min: number, max: number): (text: string) => number {
  return parsed((text) => parseInteger(text, min, max));
}

/** Wraps a parser so that `commander` reports its errors together with the name of the option. */
function parsed<T>(parse: (text: string) => T): (text: string) => T {
  return (text) => {
    try {
      return parse(text);
    } catch (error) {
      throw new InvalidArgumentError(shortMessageOf(error));
    }
  };
}

/** Every command that talks to a running cluster, in the order in which the help lists them. */
export const CLIENT_COMMANDS: readonly ClientCommand[] = [
  statusCommand,
  eventsCommand,
  transitionsCommand,
  stateCommand,
  queryCommand,
  sqlCommand,
  putCommand,
  getCommand,
  delCommand,
  listCommand,
  watchCommand,
  lockCommand,
  locksCommand,
  resetScheduleCommand,
  resetPipeCommand,
  skipTransitionCommand,
  initCommand,
  memberListCommand,
  memberAddCommand,
  memberRemoveCommand,
  memberPromoteCommand,
  memberDemoteCommand,
  memberSetAddressCommand,
  transferCommand,
  upgradeCommand,
  compareCommand,
  snapshotCommand,
  stepDownCommand,
  campaignCommand,
  pauseCommand,
  resumeCommand,
  backupCommand,
];

const SOCKETS_PER_NODE = 2;

/** Runs a command against the cluster at --endpoint. Resolves with the exit code. @throws {CliError} */
export async function runClient(
  command: ClientCommand,
  args: readonly string[],
  flags: ClientFlags,
  processContext: ProcessContext,
  env: NodeJS.ProcessEnv = process.env,
): Promise<number> {
  const { defaultTimeoutS = flags.wait === true || flags.shrink === true ? DEFAULT_WAIT_S : DEFAULT_TIMEOUT_S } =
    command;
  const timeoutMs = (flags.timeoutS ?? defaultTimeoutS) * 1000;
  const http = new HttpClient(SOCKETS_PER_NODE, timeoutMs + REPLY_MARGIN_MS, await credentialsOf(flags, env));
  try {
    const endpoints = flags.endpoint ?? DEFAULT_ENDPOINTS;
    const cluster = new ClusterClient({ http, endpoints, timeoutMs, now: () => processContext.now() });
    return await runCheckingHistories(command, { ...processContext, args, flags, cluster });
  } finally {
    http.close();
  }
}
