import { StorageError } from "../../base/errors.js";
import { describeLostFiles } from "../../events/diagnosis.js";
import type { NodeContext } from "./context.js";

/** If one of these fails, the state machine is still sound. */
const STORAGE_OPERATIONS: readonly string[] = ["append", "compact", "read", "readSnapshot", "saveSnapshot"];

/**
 * Takes a node out of its cluster for good once its files are deleted or replaced. The node must not fail: most programs
 * would then exit, and its state may be the last copy of the data.
 */
export class LostFiles {
  isLost = false;
  private isClosed = false;

  /** @param withdraw ends the work of the engine's parts. */
  constructor(
    private readonly node: Pick<NodeContext, "core" | "loop" | "storage">,
    private readonly withdraw: () => void,
  ) {}

  watch(): void {
    this.node.storage.lossWatch?.watchForLoss((problem) => this.note(problem));
  }

  /** @param problem names the file. Callers don't get it, because they may be remote. */
  note(problem: string): void {
    if (this.isLost || this.isClosed) return;
    const { core, loop } = this.node;
    const message = `${problem}: ${describeLostFiles(core.id)}`;
    this.isLost = true;
    this.withdraw();
    loop.enqueue({ type: "halt", reason: "fatalError", hasLostFiles: true });
    loop.report({ type: "WarningRaised", term: core.term, code: "RXRAFT_FILES_LOST", message });
  }

  /** Calls `fail`, unless lost files explain the error. A busy node meets such an error before the next check. */
  unlessExplained(operation: string, error: unknown, fail: () => void): void {
    const watch = this.node.storage.lossWatch;
    const isMissing =
      error instanceof StorageError && (error.cause as { code?: unknown } | undefined)?.code === "ENOENT";
    const isOfStorage = STORAGE_OPERATIONS.includes(operation) || (operation === "apply" && isMissing);
    if (isOfStorage && this.isLost) return;
    if (watch === undefined || !isOfStorage || !isMissing) return fail();
    void watch.checkAfterError().then(() => (this.isLost ? undefined : fail()));
  }

  close(): void {
    this.isClosed = true;
  }
}
