import type { Observable } from "rxjs";
import type { NodeId, StreamItem } from "../../index.js";
import type { TransitionPage } from "../../remote/watch/inspection.js";
import type { Tables } from "./ledger.js";

/** A cluster that the page shows: real nodes over HTTP, or the nodes of the playground. */
export interface Source {
  readonly updates: Observable<Update>;
  /** The page's time, in ms since 1970. In the playground, time can run slowly or stand still. */
  now(): number;
  /**
   * The live view runs this many ms behind `now()`, to give the events of all nodes time to arrive. Without the delay,
   * a follower could seem to have committed more than its leader. Default 0.
   */
  readonly delayMs?: number;
  /** True while the past events of a node are still arriving, so that its latest event is not its present state. */
  readonly isLoading?: boolean;
  /** Resolves with a status message for the visitor. If the action is refused, rejects with an error that says why. */
  perform(action: Action): Promise<string>;
  /** Undefined unless the visitor may see the application's data. */
  readonly inspect?: Inspect | undefined;
}

/** Asks a member for its latest transitions. */
export type Inspect = (wanted: TransitionsWanted) => Observable<TransitionPage>;

export interface TransitionsWanted {
  /** The words that must occur. */
  readonly match: string;
  /** The index of the last entry. */
  readonly through: number;
}

export type Update =
  /**
   * The next items of a node, in order. If earlier events are missing, a `CurrentState` with the node's full metrics
   * comes first.
   */
  | { readonly type: "items"; readonly node: NodeId; readonly items: readonly StreamItem[] }
  /** `clockOffsetMs` is the node's wall clock minus the page's time. */
  | { readonly type: "connected"; readonly node: NodeId; readonly clockOffsetMs: number }
  | { readonly type: "disconnected"; readonly node: NodeId; readonly reason: string }
  /** The node's locks, schedules and streams. They come after each gap in its items. */
  | { readonly type: "tables"; readonly node: NodeId; readonly tables: Tables }
  /** The rights of the visitor. With `none`, the visitor must give a token. */
  | { readonly type: "access"; readonly role: "none" | "read" | "admin" }
  /** A problem to show. It replaces an earlier problem with the same key. A `text` of null removes it. */
  | { readonly type: "problem"; readonly key: string; readonly text: string | null };

export type Action =
  | { readonly type: "transfer" | "stepDown" | "pause" | "resume" | "snapshot" | "remove"; readonly node: NodeId }
  | {
      readonly type: "add";
      readonly node: NodeId;
      readonly address: string;
      readonly http?: string;
      readonly isLearner: boolean;
    }
  | { readonly type: "signIn"; readonly token: string };
