import { map, type Observable, Subscription } from "rxjs";
import { describeEvent, type EventType, ofType, type RaftEvent } from "../lib/index.js";

/** What the pipe emits. */
export type Line = RaftEvent & { readonly text: string };

export const MAX_LINES = 100;
const FIRST_KINDS: readonly EventType[] = ["NewLeader", "ElectionStarted", "ProposalsCommitted"];

/** The RxJS pipe that the page shows: its code, and what it has emitted. It lives as long as its cluster. */
export class Pipe {
  /** The arguments of `ofType`. Without any, the pipe has no `ofType`. */
  kinds: readonly EventType[] = [];
  /** The newest lines, newest first. */
  lines: readonly Line[] = [];
  #subscription = Subscription.EMPTY;

  constructor(private readonly events: Observable<RaftEvent>) {
    this.choose(FIRST_KINDS);
  }

  /** Replaces the pipe by one for these kinds. Keeps the lines that the new pipe would have emitted, too. */
  choose(kinds: readonly EventType[]): void {
    const [first, ...others] = kinds;
    const show = (line: Line): void => {
      this.lines = [line, ...this.lines.slice(0, MAX_LINES - 1)];
    };
    this.kinds = kinds;
    this.lines = this.lines.filter(({ type }) => first === undefined || kinds.includes(type));
    this.#subscription.unsubscribe();
    this.#subscription = (first === undefined ? this.events : this.events.pipe(ofType(first, ...others)))
      .pipe(map((e): Line => ({ ...e, text: describeEvent(e) })))
      .subscribe(show);
  }

  /** The pipe of `choose`, as text. A test runs this text, and compares what the two emit. */
  get code(): string {
    const names = this.kinds.map((kind) => `"${kind}"`).join(", ");
    return [
      "events.pipe( // of all nodes",
      names === "" ? "  // no ofType: every kind passes" : `  ofType(${names}),`,
      "  map((e) => ({ ...e, text: describeEvent(e) })),",
      ").subscribe(show);",
    ].join("\n");
  }
}
