import { textOf } from "../../base/errors.js";
import type { Committed } from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import type { Reduced } from "../reducer/replicated-machine.js";

const MAX_BYTES = 8 << 20;
/** The memory of a refusal beside its message. */
const ROW_BYTES = 64;
/** A message may quote a client's action, which may have a megabyte. */
const MAX_CHARACTERS = 1_000;

/**
 * The latest actions that this process has seen refused, because the log has no outcomes. They are no part of the
 * replicated state.
 */
export class Refusals {
  /** The oldest first. */
  private readonly messages = new Map<LogIndex, string>();
  /** Goes on where the last drop has ended. A new iterator would pass all deleted rows again. */
  private oldest: Iterator<[LogIndex, string]> | null = null;
  private bytes = 0;
  /** No refusal from this index on is missing. Infinity before the first batch. */
  knownFrom: LogIndex = Infinity;

  /**
   * @param isAction false for a command that nobody has dispatched.
   * @param hasOutcome true for a command that says itself whether it was refused.
   */
  constructor(
    private readonly isAction: (command: unknown) => boolean = () => true,
    private readonly hasOutcome: (command: unknown) => boolean = () => false,
  ) {}

  isForgotten(index: LogIndex, command: unknown): boolean {
    return index < this.knownFrom && this.isAction(command) && !this.hasOutcome(command);
  }

  at(index: LogIndex): string | undefined {
    return this.messages.get(index);
  }

  /** Returns how many actions of the batch were refused. */
  noteBatch(entries: readonly Committed<unknown>[], outcomes: readonly Reduced[]): number {
    if (this.knownFrom === Infinity) this.knownFrom = entries[0]?.index ?? Infinity;
    let count = 0;
    for (let at = 0; at < entries.length; at += 1) {
      const outcome = outcomes[at] as Reduced;
      if (outcome.ok) continue;
      const { index, command } = entries[at] as Committed<unknown>;
      if (!this.isAction(command)) continue;
      this.add(index, shortRefusal(outcome.message));
      count += 1;
    }
    return count;
  }

  clear(): void {
    this.messages.clear();
    this.oldest = null;
    this.bytes = 0;
    this.knownFrom = Infinity;
  }

  private add(index: LogIndex, message: string): void {
    if (this.messages.has(index)) return;
    this.messages.set(index, message);
    this.bytes += bytesOf(message);
    while (this.bytes > MAX_BYTES) {
      const [first, dropped] = (this.oldest ??= this.messages.entries()).next().value as [LogIndex, string];
      this.messages.delete(first);
      this.knownFrom = first + 1;
      this.bytes -= bytesOf(dropped);
    }
  }
}

/** Copies the beginning, because a slice would keep the whole text in memory. */
export function shortRefusal(given: string): string {
  const message = textOf(given); // an application may give `message` any value
  return message.length <= MAX_CHARACTERS ? message : message.slice(0, MAX_CHARACTERS).split("").join("");
}

function bytesOf(message: string): number {
  return ROW_BYTES + 2 * message.length;
}
