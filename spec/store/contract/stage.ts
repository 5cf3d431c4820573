import type { LiveValue, RaftEvent } from "../../../lib/index.js";
import type { RemoteMetrics, RemoteStore } from "../../../lib/store/interface.js";
import { openTestStores, type TestStores } from "../../../lib/testing/index.js";
import type { List, ListStore } from "../../support/served-store.js";

/** The options that the contract gives to the store under test. */
export interface StoreSettings {
  readonly reporter: (event: RaftEvent) => void;
  readonly onUnhandledError: (error: unknown) => void;
}

/** What members and remote stores have beside `Store`. A user's own double of a store need not have it. */
interface Observed extends Pick<RemoteStore, "events"> {
  readonly metrics: LiveValue<Omit<RemoteMetrics, "application"> & Partial<RemoteMetrics>>;
}

/** A cluster that runs `PROGRAM`, and two of its stores. */
export interface Stage extends AsyncDisposable {
  readonly store: ListStore & Observed;
  /** A member that goes on when `store` has stopped. */
  readonly other: ListStore;
}

/** How to open a store. The contract calls it for each test. */
export type OpenStore = (settings: StoreSettings) => Promise<Stage>;

/** What a test of the contract gets. */
export interface Subject extends Omit<Stage, symbol> {
  /** What the `reporter` has got. For a member, that includes the events of the other members. */
  readonly reported: readonly RaftEvent[];
  /** What `onUnhandledError` has got. */
  readonly unhandled: readonly unknown[];
}

/** Defines a test of the contract. */
export type Clause = (behaviour: string, check: (subject: Subject) => Promise<void> | void) => void;

/** Each action adds a text to a list, and its result is the list's length. The word "long" makes that too long to keep. */
export const PROGRAM = {
  reducer(list: List, action: string): List {
    if (action === "refused") throw new Error("not this word");
    return [...list, typeof action === "string" ? action : JSON.stringify(action)];
  },
  initial: [] as List,
  result: (list: List, action: string) => (action === "long" ? ("x".repeat(5_000) as never) : list.length),
  queries: {
    startingWith: ({ state }: { state: List }, prefix: string) => state.filter((word) => word.startsWith(prefix)),
    count: ({ state }: { state: List }) => state.length,
    at: ({ state }: { state: List }, position: number) => state[position],
    /** Throws once the list has a word. */
    fragile: ({ state }: { state: List }) => (state.length === 0 ? "fine" : (JSON.parse("{") as string)),
  },
};

export type Cluster = TestStores<List, string, number>;

/**
 * Opens three members in memory, of which `a` is the stage's `other`.
 * @param open returns the store under test. What it gives to `atEnd` runs after that has stopped.
 */
export async function stageOf(
  open: (cluster: Cluster, atEnd: (cleanUp: () => unknown) => void) => Promise<Stage["store"]> | Stage["store"],
  node: Partial<StoreSettings> = {},
): Promise<Stage> {
  const cluster: Cluster = await openTestStores({ ...PROGRAM, node });
  const cleanUps: (() => unknown)[] = [() => cluster.close()];
  const dispose = async (): Promise<void> => {
    for (const cleanUp of cleanUps) await cleanUp();
  };
  try {
    const store = await open(cluster, (cleanUp) => cleanUps.unshift(cleanUp));
    cleanUps.unshift(() => store.stop());
    return { store, other: cluster.member("a"), [Symbol.asyncDispose]: dispose };
  } catch (error) {
    await dispose();
    throw error;
  }
}
