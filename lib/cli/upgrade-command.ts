import type { Versions } from "../core/configuration.js";
import type { RaftMetrics } from "../events/metrics.js";
import { type ClientCommand, print } from "./client-command.js";
import { EXIT } from "./terminal.js";

export const upgradeCommand: ClientCommand = {
  name: "upgrade",
  summary: "Let the cluster use the newest format of rxraft. After that, no node can go back to an older rxraft.",
  examples: [["rxraft upgrade", "once every member runs the new rxraft; `rxraft status` says when"]],
  run: async (context) => {
    const { cluster } = context;
    const agreed = await cluster.json<Versions>(cluster.leader("POST", "/upgrade", {}));
    print(context, agreed, () => `the cluster uses format ${agreed.format}`);
    return EXIT.ok;
  },
};

/** Returns a hint for `rxraft status` while an upgrade is under way or `rxraft upgrade` is due; otherwise null. */
export function adviceOnVersions(nodes: readonly RaftMetrics[]): string | null {
  const term = Math.max(...nodes.map((node) => node.term));
  const leader = nodes.find((node) => node.role === "leader" && node.term === term);
  if (leader === undefined) return null;
  const { own, agreed, heldBackBy } = leader.versions;
  const inUse = `The cluster uses version ${agreed.machine} of the application and format ${agreed.format} of rxraft.`;
  if (!hasNewerMember(nodes, agreed)) return null;
  if (heldBackBy.length > 0) return `${inUse} Not upgraded yet, or silent: ${heldBackBy.join(", ")}.`;
  if (own.format <= agreed.format) return null;
  return `${inUse} Every member reads format ${own.format}; run \`rxraft upgrade\` once you no longer want to go back.`;
}

/** SQL migrations don't raise the agreed version, so the members of a database are compared with each other. */
function hasNewerMember(nodes: readonly RaftMetrics[], agreed: Versions): boolean {
  const all = nodes.map(({ versions }) => versions.own);
  const isDatabase = nodes.some(({ storage }) => storage?.databaseBytes !== undefined);
  const machine = isDatabase ? Math.min(...all.map((own) => own.machine)) : agreed.machine;
  return all.some((own) => own.format > agreed.format || own.machine > machine);
}
