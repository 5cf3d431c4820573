import { channelOf } from "../../lib/base/side-channels.js";
import { configurationOf, encodeConfiguration } from "../../lib/core/configuration.js";
import type { Entry } from "../../lib/core/entry.js";
import { MemoryDisk, type MemoryNetwork } from "../../lib/index.js";

/**
 * Lets members pass for those of a release that knows no formats: they send no report of their versions, and get none.
 * They can't found a cluster, so start them on `earlierDisks`. Delete a member from the returned set to upgrade it.
 */
export function earlierMembers(network: MemoryNetwork, ...ids: string[]): Set<string> {
  const earlier = new Set(ids);
  network.intercept((from, to, message) => {
    const isReport = message.type === "forwardRequest" && channelOf(message) === "versions";
    return isReport && (earlier.has(from) || earlier.has(to)) ? "drop" : "deliver";
  });
  return earlier;
}

/** The disks of a stopped cluster that has agreed on `format`, and has logged these commands. */
export function earlierDisks(ids: readonly string[], format: number, commands: readonly Uint8Array[], port = "") {
  const configuration = encodeConfiguration({
    ...configurationOf(Object.fromEntries(ids.map((id) => [id, id + port]))),
    identity: { history: 1, incarnations: Object.fromEntries(ids.map((id, place) => [id, place + 1])) },
    versions: { machine: 0, format },
  });
  const entries: Entry[] = [
    { index: 1, term: 1, kind: "configuration", payload: configuration },
    ...commands.map((payload, at): Entry => ({ index: at + 2, term: 1, kind: "command", payload })),
  ];
  return new Map(
    ids.map((id, place) => {
      const disk = new MemoryDisk({ incarnation: place + 1 });
      const hardState = { term: 1, votedFor: null };
      disk.image.apply({ type: "append", write: { id: 0, hardState, truncateAfter: null, entries } });
      return [id, disk];
    }),
  );
}
