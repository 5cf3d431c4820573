import type { Shrunk } from "../base/database-files.js";
import type { LogId } from "../core/entry.js";
import { describeBytes } from "../events/words.js";
import { type ClientCommand, type ClientContext, print } from "./client-command.js";
import { statusOf } from "./status-command.js";
import { survey } from "./survey.js";
import { CliError, EXIT, shortMessageOf } from "./terminal.js";

export const snapshotCommand: ClientCommand = {
  name: "snapshot",
  summary: "Take a snapshot on every node that answers.",
  options: ["node", "compact", "shrink"],
  examples: [
    ["rxraft snapshot", ""],
    ["rxraft snapshot --node b --compact", "on node b only; also delete the log entries that the snapshot covers"],
    ["rxraft snapshot --shrink", "also shrink the SQLite files, after many rows were deleted"],
  ],
  run: async (context) => {
    const { flags, terminal } = context;
    const ids = flags.node ?? (await answeringNodes(context));
    const results = await (flags.shrink === true
      ? oneAtATime(ids, context)
      : Promise.all(ids.map((id) => takeSnapshot(id, context).catch((error: unknown) => failureOf(id, error)))));
    const lines = results.map((result) =>
      "error" in result
        ? terminal.style("bad", `${result.node}  ${result.error}`)
        : `${result.node}  through ${result.last.index}@${result.last.term}, ${result.bytes} bytes${describeShrunk(result.shrunk)}`,
    );
    print(context, results, () => lines);
    if (results.length === 0) return EXIT.unavailable;
    return results.some((result) => "error" in result) ? EXIT.failed : EXIT.ok;
  },
};

/** Returns the ids of the nodes that answer, and prints a note for each node that is left out. */
async function answeringNodes({ cluster, notes }: ClientContext): Promise<string[]> {
  const nodes = statusOf(await survey(cluster));
  for (const { id, http, error } of nodes)
    if (error !== null) notes.line(`skipped ${id}${http === null ? "" : ` at ${http}`}: ${error}`);
  return nodes.filter(({ reachable }) => reachable).map(({ id }) => id);
}

type SnapshotResult =
  | { readonly node: string; readonly last: LogId; readonly bytes: number; readonly shrunk?: Shrunk }
  | { readonly node: string; readonly error: string };

/** A member serves no calls while it shrinks its file. It answers once it has caught up, so the others always serve. */
async function oneAtATime(ids: readonly string[], context: ClientContext): Promise<SnapshotResult[]> {
  const results: SnapshotResult[] = [];
  for (const [at, id] of ids.entries()) {
    context.notes.progress(`shrinking ${id}…`);
    try {
      results.push(await takeSnapshot(id, context));
    } catch (error) {
      results.push(failureOf(id, error));
      if (!(error instanceof CliError && error.exitCode === EXIT.indeterminate)) continue;
      const reason = `skipped, because ${id} may still be shrinking; check \`rxraft status\`, and try again with a higher --timeout-s`;
      results.push(...ids.slice(at + 1).map((node) => ({ node, error: reason })));
      break;
    }
  }
  context.notes.progress("");
  return results;
}

function describeShrunk(shrunk: Shrunk | undefined): string {
  return shrunk === undefined
    ? ""
    : `; the database had ${describeBytes(shrunk.beforeBytes)}, and has ${describeBytes(shrunk.afterBytes)}`;
}

function takeSnapshot(id: string, { cluster, flags }: ClientContext): Promise<SnapshotResult> {
  const body = { compact: flags.compact === true, ...(flags.shrink === true && { shrink: true }) };
  return cluster.json<SnapshotResult>(cluster.node(id, "POST", "/snapshot", body));
}

function failureOf(id: string, error: unknown): SnapshotResult {
  return { node: id, error: shortMessageOf(error) };
}
