import { existsSync, statSync } from "node:fs";
import { ConfigError } from "../base/errors.js";
import { type BackupInfo, relayBackup, writeBackup } from "../ops/recovery/backup.js";
import { recoverAddresses, recoverLostMajority, type RecoveryOptions, restoreBackup } from "../ops/recovery/offline.js";
import { nodesOf, type Peer } from "./addresses.js";
import { backupSource, clusterToSave } from "./backup-source.js";
import { type ClientCommand, type ClientContext, print, type ProcessContext } from "./client-command.js";
import { CliError, EXIT, shortMessageOf } from "./terminal.js";
import { pathOf } from "./text-file.js";

/** The options of `rxraft recover`. */
export interface RecoverFlags {
  readonly data: string;
  readonly addresses?: Readonly<Record<string, Peer>>;
  readonly lostMajority?: boolean;
  readonly lockWaitS?: number;
  readonly yes?: boolean;
}

/** The options of `rxraft restore`. */
export interface RestoreFlags {
  readonly id: string;
  readonly peers: Readonly<Record<string, Peer>>;
  readonly data: string;
  readonly clusterId: string;
  readonly lockWaitS?: number;
  readonly yes?: boolean;
}

type Dialogue = Pick<ProcessContext, "ask" | "notes" | "terminal">;

/** Resolves with the exit code. @throws {CliError} */
export async function recover(flags: RecoverFlags, io: Dialogue): Promise<number> {
  const { data, addresses, lostMajority, yes } = flags;
  if (addresses !== undefined) {
    await recoverAddresses(data, nodesOf(addresses), asking(io, yes)).catch(fail);
    io.terminal.line("The addresses are stored. Start the node so that it listens at its new address.");
  } else if (lostMajority === true) {
    await recoverLostMajority(data, { ...asking(io, yes), ...lockWaitOf(flags) }).catch(fail);
    io.terminal.line(
      "This node's data is now the beginning of a new cluster. Start this node as usual, then the others with empty directories.",
    );
  } else {
    throw new CliError("give --addresses or --lost-majority; rxraft help recover explains both", EXIT.usage);
  }
  return EXIT.ok;
}

/** Resolves with the exit code. @throws {CliError} */
export async function restore(file: string, flags: RestoreFlags, io: Dialogue): Promise<number> {
  const { id, clusterId, peers, data, yes } = flags;
  const node = { id, clusterId, peers: nodesOf(peers), dataDir: data };
  await restoreBackup(file, { ...node, ...asking(io, yes), ...lockWaitOf(flags) }).catch(fail);
  io.terminal.line(
    `The backup is restored. Start ${id} with this directory, and the other members with empty ones, each at the address given here. All need the clusterId "${clusterId}". If they use another, delete the new directory, and restore again with --cluster-id.`,
  );
  return EXIT.ok;
}

export const backupCommand: ClientCommand = {
  name: "backup",
  arguments: "<file>",
  summary: "Save the state of a running cluster to a file, for `rxraft restore`. The file - is standard output.",
  options: ["consistency", "yes"],
  checksHistories: true,
  examples: [
    ["rxraft backup monday.backup", "has every write that was acknowledged so far"],
    ["rxraft backup -", "for a pipe; in a script, use `set -o pipefail` to notice a failure"],
    ["rxraft backup last.backup --consistency stale", "works without a leader, but may lack writes"],
  ],
  async run(context) {
    const { args, flags, notes } = context;
    const { consistency = "linearizable", yes } = flags;
    const file = args[0] === "-" ? null : pathOf("<file>", args[0] ?? "");
    const overwrites = file !== null && existsSync(file) && statSync(file).isFile();
    if (file === null) checkStandardOutput(context);
    else if (overwrites) await asking(context, yes).confirm(`${file} exists. The backup will overwrite it.`);
    const cluster = await clusterToSave(context);
    const { node, warning } = await backupSource(cluster, consistency === "stale");
    if (overwrites && warning !== null) throw new CliError(`${file} was not replaced, so name a new file: ${warning}`);
    const download: Download = () => cluster.download(node, `/backup?consistency=${consistency}`);
    const info = await (file === null ? toStandardOutput(download, context) : toFile(download, file, context));
    const { last, bytes } = info;
    const summary = `from ${node}, through ${last.index}@${last.term}, ${bytes} bytes`;
    if (file === null) notes.line(`standard output  ${summary}`);
    else print(context, { file, node, ...info }, () => `${file}  ${summary}`);
    notes.line(
      consistency === "stale"
        ? `A restore of this backup loses every write that ${node} has not applied, even acknowledged writes.`
        : warning !== null
          ? "A restore loses later writes."
          : "The backup has every write that was acknowledged before this command. A restore loses later writes.",
    );
    if (warning !== null) notes.line(`Warning: ${warning}.`);
    return EXIT.ok;
  },
};

type Download = () => Promise<AsyncIterable<Uint8Array>>;

function checkStandardOutput({ flags, terminal }: ClientContext): void {
  if (flags.json === true)
    throw new CliError("standard output can't take both the backup and --json; leave out --json", EXIT.usage);
  if (terminal.isInteractive)
    throw new CliError("a backup is binary, and standard output is a terminal; add a pipe, or name a file", EXIT.usage);
}

async function toStandardOutput(download: Download, context: ClientContext): Promise<BackupInfo> {
  return relayBackup(await download(), (bytes) => context.deliver(bytes)).catch((error: unknown) =>
    fail(error, "the backup is incomplete, so discard what was written: "),
  );
}

/** A signal removes the temporary file, so that a job that keeps running out of time fills no disk. */
function toFile(download: Download, file: string, context: ClientContext): Promise<BackupInfo> {
  const interrupt = context.interrupt();
  return writeBackup(file, download, interrupt).catch((error: unknown) => {
    if (interrupt.aborted) throw new CliError(`interrupted; ${file} may not have been written`, EXIT.interrupted);
    return fail(error, `${file} was not written: `);
  });
}

/**
 * Builds the `confirm` callback, which prints what may be lost and asks the user whether to continue. The callback
 * throws unless the user answers yes or has passed --yes.
 */
function asking(io: Dialogue, yes = false): Required<RecoveryOptions> {
  return {
    async confirm(statement) {
      for (const line of statement.split("\n")) io.notes.line(line);
      const answer = yes ? "yes" : await io.ask("Continue? [yes/no] ");
      if (answer === null) throw new CliError("no answer, so nothing was changed; in a script, add --yes", EXIT.usage);
      if (!/^y(es)?$/i.test(answer.trim())) throw new CliError("nothing was changed");
      return true;
    },
  };
}

function lockWaitOf({ lockWaitS }: { readonly lockWaitS?: number }): { readonly lockWaitMs?: number } {
  return lockWaitS === undefined ? {} : { lockWaitMs: 1000 * lockWaitS };
}

function fail(error: unknown, prefix = ""): never {
  if (error instanceof CliError) throw error;
  throw new CliError(`${prefix}${shortMessageOf(error)}`, error instanceof ConfigError ? EXIT.usage : EXIT.failed);
}
