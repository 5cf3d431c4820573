import { type Observable, ReplaySubject } from "rxjs";
import type { StorageIdentity } from "../base/ports.js";
import type { RaftEventBody } from "../core/events.js";
import type { NodeOptions } from "../node/engine/options.js";
import type { Application } from "./directory-v2/sessions.js";

type Owner = Pick<NodeOptions<unknown, unknown>, "id" | "clusterId">;

/** What a node needs to open a directory of an older version. */
export interface Migration {
  readonly migrate: (directory: string) => Promise<void>;
  /** The event that reports the migration, if there was one. */
  readonly migrated: Observable<RaftEventBody>;
}

/** Loads the code of the migration only when it is needed, because that code doesn't run in browsers. */
export function migrationFor(options: Owner & Application): Migration {
  const migrated = new ReplaySubject<RaftEventBody>(1);
  return {
    migrated,
    async migrate(directory) {
      const { migrateDirectory } = await import("./directory-v2/directory.js");
      migrated.next(await migrateDirectory(directory, identityOf(options), options));
    },
  };
}

/** The node's thread has neither the codec nor the state machine, so this thread migrates before that one starts. */
export async function migrateBeforeThread(
  options: Owner & { readonly dataDir: string },
  { migrate }: Migration,
): Promise<void> {
  const { openIfOld } = await import("./directory-v2/directory.js");
  await openIfOld(options.dataDir, identityOf(options), migrate);
}

function identityOf({ id, clusterId = "rxraft" }: Owner): StorageIdentity {
  return { clusterId, nodeId: id };
}
