/** What an `opsHandler` with `inspect: true` sends to the dashboard and the command. */
import type { LogIndex, NodeId } from "../../core/entry.js";
import type { Discovery } from "./node-client.js";

/** A transition, cut to a bounded size. Values are excerpts: JSON texts, which end with `…` if they were cut. */
export interface TransitionSummary {
  /** The index, and the number of the transition within its entry, such as `42:1`. Equal on all members. */
  readonly id: string;
  readonly index: LogIndex;
  readonly origin: string;
  /** When this member has applied it, by its own wall clock. */
  readonly appliedAt: number;
  /** True if the member may have been catching up, so that `appliedAt` is not the time of the action. */
  readonly isLate?: true | undefined;
  readonly now?: number | undefined;
  readonly user?: string | undefined;
  readonly timer?: string | undefined;
  readonly action?: string | undefined;
  readonly refusal?: string | undefined;
  /** The result of a transaction. */
  readonly value?: string | undefined;
  readonly changes?: readonly ChangeSummary[] | undefined;
  readonly statements?: readonly StatementSummary[] | undefined;
  /** True if there are more changes or statements than those listed. */
  readonly hasMore?: true | undefined;
}

/** An added value has no `before`, and a removed one no `after`. */
export interface ChangeSummary {
  readonly path: string;
  readonly before?: string | undefined;
  readonly after?: string | undefined;
}

/** `changes` counts the changed rows. `error` is the code of a failure that the transaction has caught. */
export interface StatementSummary {
  readonly text: string;
  readonly values: string;
  readonly changes?: number;
  readonly error?: string;
}

/** The response to `GET /transitions.json`. */
export interface TransitionPage {
  readonly node: NodeId;
  /** The member has applied the log up to here. */
  readonly index: LogIndex;
  /** The member has kept all transitions after this index. */
  readonly keptAfter: LogIndex;
  /** Newest first. */
  readonly transitions: readonly TransitionSummary[];
  /** The parameter `through` of the next page; null on the last one. */
  readonly next: string | null;
}

/** A part of a state or of an answer: some children of a container, a piece of a text, or any other value. */
export interface ValuePage {
  readonly path: string;
  /** The number of all children, or of all characters. */
  readonly size?: number;
  readonly entries?: readonly PageEntry[];
  readonly value?: unknown;
  /** The parameter `offset` of the next page; null on the last one. */
  readonly next: number | null;
}

/** A large child has only an excerpt. Its `path` leads to its own pages. */
export type PageEntry = { readonly path: string } & ({ readonly value: unknown } | { readonly excerpt: string });

export const MAX_PAGE_ITEMS = 1_000;

type Reach = Pick<Discovery, "transitionsAfter" | "transitionsDatedAfter">;

/** Sorts first the member whose transitions reach back furthest; among equals, the one that knows more of their times. */
export function byReach(a: Reach, b: Reach): number {
  const kept = ({ transitionsAfter = Number.MAX_SAFE_INTEGER }: Reach): number => transitionsAfter;
  const dated = ({ transitionsDatedAfter = Number.MAX_SAFE_INTEGER }: Reach): number => transitionsDatedAfter;
  return kept(a) - kept(b) || dated(a) - dated(b);
}

/** When a transition has happened, in ms since 1970; null if the member can't tell. */
export function timeOf({ now, appliedAt, isLate }: TransitionSummary): number | null {
  return now ?? (isLate ? null : appliedAt);
}

/** Says who has caused a transition. Empty for an action whose user is not in the log. */
export function causeOf({ origin, user, timer }: TransitionSummary): string {
  const source = origin === "dispatch" ? undefined : [origin, timer].filter(Boolean).join(" ");
  return [user, source].filter(Boolean).join(" · ");
}

/** A batch of `d1Of` or `rxraft sql` has no action, so it gets a label. */
export function actionTextOf({ origin, action }: TransitionSummary): string | undefined {
  return action ?? (origin === "dispatch" ? "plain SQL" : undefined);
}

/** One line for each change and each statement. */
export function detailsOf({ changes = [], statements = [], hasMore }: TransitionSummary): string[] {
  return [...changes.map(changeLine), ...statements.map(statementLine), ...(hasMore ? ["… and more"] : [])];
}

function changeLine({ path, before, after }: ChangeSummary): string {
  if (before === undefined) return `${path}: added ${after ?? ""}`;
  return after === undefined ? `${path}: removed ${before}` : `${path}: ${before} → ${after}`;
}

function statementLine({ text, values, changes, error }: StatementSummary): string {
  const outcome = error === undefined ? (changes === 0 ? " (no row)" : "") : ` (failed: ${error})`;
  return `${text}${values === "[]" ? "" : ` ← ${values}`}${outcome}`;
}
