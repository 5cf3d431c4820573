/** A call that has seen the number of tickets. `before` and `after` are its `machineTime`s. */
export interface CountSeen {
  readonly before: number;
  readonly after: number;
  readonly count: number;
}

/** Checks that draws and queries are linearizable. The count only grows, so no call may see less than one that had ended. */
export class CountHistory {
  queries = 0;
  readonly #calls: (CountSeen & { readonly kind: "draw" | "query" })[] = [];

  /** A draw has seen the number of its own ticket. */
  note(kind: "draw" | "query", { before, after, count }: CountSeen): void {
    this.#calls.push({ kind, before, after, count });
    if (kind === "query") this.queries += 1;
  }

  problems(): string[] {
    const ends = this.#calls.toSorted((one, other) => other.after - one.after);
    const problems: string[] = [];
    let seen = 0;
    for (const { kind, before, count } of this.#calls.toSorted((one, other) => one.before - other.before)) {
      while ((ends.at(-1)?.after ?? Infinity) < before) seen = Math.max(seen, ends.pop()?.count ?? 0);
      if (count < (kind === "draw" ? seen + 1 : seen))
        problems.push(`a ${kind} got the count ${count}, although a call had seen ${seen} before it began`);
    }
    return problems.slice(0, 10);
  }
}
