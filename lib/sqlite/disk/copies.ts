import { StorageError } from "../../base/errors.js";
import { Copy, type CopyContext, type StallLimit } from "./copy.js";
import { FrozenFile } from "./frozen-file.js";

/** The open copies of a database. The file is frozen for as long as one of them reads it. */
export class OpenCopies {
  /** One that was given up stays until `end`, so that its reader learns why. */
  private readonly copies = new Map<number, Copy>();
  private frozen: FrozenFile | null = null;

  constructor(private readonly context: Omit<CopyContext, "onReleased">) {}

  get isFrozen(): boolean {
    return this.frozen !== null;
  }

  get isEmpty(): boolean {
    return this.copies.size === 0;
  }

  /** The size of the compacted files. */
  get draftBytes(): number {
    return [...this.copies.values()].reduce((sum, copy) => sum + copy.draftBytes, 0);
  }

  /** No transaction may be open. Resolves with the length of the copy. */
  async begin(id: number, form: Parameters<Copy["prepare"]>[0], stallLimit: StallLimit): Promise<number> {
    try {
      this.frozen ??= new FrozenFile(this.context.file);
      const copy = new Copy(
        { ...this.context, onReleased: (reason) => this.thawIfUnused(reason) },
        this.frozen,
        stallLimit,
      );
      this.copies.set(id, copy);
      return await copy.prepare(form);
    } catch (error) {
      this.end(id);
      this.thawIfUnused(error);
      throw error;
    }
  }

  get(id: number): Copy {
    const copy = this.copies.get(id);
    if (copy === undefined) throw closed();
    return copy;
  }

  end(id: number): void {
    this.copies.get(id)?.end(closed());
    this.copies.delete(id);
  }

  giveUp(which: "frozen" | "all", reason: Error = closed()): void {
    for (const copy of this.copies.values()) if (which === "all" || copy.isFrozen) copy.end(reason);
  }

  private thawIfUnused(reason: unknown): void {
    const { frozen } = this;
    if ([...this.copies.values()].some((copy) => copy.isFrozen)) return;
    this.frozen = null;
    frozen?.thaw(reason);
  }
}

function closed(): StorageError {
  return new StorageError("snapshot", "the database was closed or replaced while it was copied; try again");
}
