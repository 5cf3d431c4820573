import { textOf } from "../../base/errors.js";
import type { Committed } from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import type { Reduced } from "../reducer/replicated-machine.js";

const MAX_BYTES = 8 << 20;
/** The memory of a refusal beside its message. */
const ROW_BYTES = 64;
/** A message may quote a client's action, which may have a megabyte. */
const MAX_CHARACTERS = 1_000;

interface RefusalRules {
  /** False for a command that nobody has dispatched. Default: all are actions. */
  readonly isAction?: (command: unknown) => boolean;
  /** True for a command that says itself whether it was refused. Default: none does. */
  readonly hasOutcome?: (command: unknown) => boolean;
  /** See `StoreMember.toldOutcome`. */
  readonly told: (outcome: Reduced, index: LogIndex) => Reduced;
}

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

  constructor(private readonly rules: RefusalRules) {}

  isForgotten(index: LogIndex, command: unknown): boolean {
    const { isAction, hasOutcome } = this.rules;
    return index < this.knownFrom && isAction?.(command) !== false && hasOutcome?.(command) !== true;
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
      if (this.rules.isAction?.(command) === false) continue;
      this.add(index, shortRefusal((this.rules.told(outcome, index) as typeof outcome).message));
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
