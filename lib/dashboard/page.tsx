import { type ComponentType, render } from "preact";
import type { NodeId, RaftMetrics } from "../index.js";
import type { Source } from "./source.js";
import "./page.css";

export interface StageProps {
  readonly timeMs: number;
  readonly isLive: boolean;
  /** The last known metrics of each node at `timeMs`, also of nodes that are down. */
  readonly metrics: ReadonlyMap<NodeId, RaftMetrics>;
}

export interface PageOptions {
  readonly title?: string;
  readonly Stage?: ComponentType<StageProps>;
}

/**
 * Shows a cluster in `root`. Returns a function that removes the page.
 *
 * Handles for tests: `.headline`, `.incident`, `.problem`, `.notice`, `.node[data-node][data-status]` (leader, follower,
 * candidate, learner, down, unknown); the slider "Time" (Home, End, arrows); the buttons "Live", "Last election",
 * "Previous event", "Next event", "Save recording", "Add member" (dialog: "Name", "Raft address", "HTTP address",
 * button "Add"), "Sign in" (field "Token"); `input[type=file]`.
 */
export function mountPage(root: HTMLElement, source: Source, { Stage }: PageOptions = {}): () => void {
  const subscription = source.updates.subscribe();
  render(<main class="page">{Stage && <Stage timeMs={source.now()} isLive metrics={new Map()} />}</main>, root);
  return () => {
    subscription.unsubscribe();
    render(null, root);
  };
}
