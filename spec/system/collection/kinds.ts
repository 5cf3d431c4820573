/** The same small program as a plain node, a reducer and a database. Its code notes each thing that it makes or gets. */
import { json } from "node:stream/consumers";
import type { Observable } from "rxjs";
import {
  type CallOptions,
  openRaftNode,
  openReplicated,
  type RaftNode,
  type StateMachine,
} from "../../../lib/index.js";
import { openDatabase } from "../../../lib/open/sqlite/index.js";
import type { Things } from "./things.js";

export interface NodeOptions {
  readonly id: string;
  readonly peers: Record<string, string>;
  readonly dataDir: string;
}

export interface Action {
  readonly text: string;
}

export interface Member {
  readonly node: Omit<RaftNode<never, unknown>, "committed" | "read">;
  /** Null for a plain node. */
  readonly store: { follow(name: "all"): Observable<object>; query(name: "all"): Promise<object> } | null;
  readonly streams: readonly Observable<unknown>[];
  /** Resolves with the action's result. The program refuses an action without a text. */
  write(action: Action, options?: CallOptions): Promise<object>;
  stop(): Promise<void>;
}

export interface Kind {
  readonly name: string;
  open(node: NodeOptions, things: Things, isMigrated: boolean): Promise<Member>;
}

export const PLAIN_NODE: Kind = {
  name: "a plain node",
  async open(options, { note, noting }) {
    let state: object = {};
    const stateMachine: StateMachine<Action, object> = {
      apply: (batch) =>
        batch.map(({ command }) => {
          state = note("state", { ...note("action", command) });
          return note("result", { ...command });
        }),
      comparable: () => ({ data: state }),
      snapshot: () => noting(new Blob([JSON.stringify(state)]).stream()),
      restore: async (chunks) => void (state = note("state", (await json(noting(chunks))) as object)),
      reset: () => void (state = note("state", {})),
    };
    const node = await openRaftNode({ ...options, stateMachine: note("member", stateMachine) });
    return {
      node: note("member", node),
      store: null,
      streams: [node.committed()],
      write: async (action, call) => (await node.propose(action, call)).value,
      stop: () => node.stop(),
    };
  },
};

export const REDUCER: Kind = {
  name: "a reducer",
  async open(node, { note }, isMigrated) {
    const reducer = (old: Action, action: Action): Action =>
      note("state", { ...old, ...accepted(note("action", action)) });
    const up = (old: Action) => ({ ...note("state", old), tag: "new" });
    const store = await openReplicated({
      node,
      reducer: note("member", reducer),
      initial: { text: "" },
      result: (state) => note("result", { ...state }),
      queries: { all: ({ state }) => note("rows", [{ ...state }]) },
      ...(isMigrated && { version: 1, migrations: { 1: { before: reducer, up } } }),
    });
    // `initial` belongs to the program.
    store.state.subscribe((state) => state.text !== "" && note("state", state));
    return {
      node: note("member", store.node),
      store: note("member", store),
      streams: [store.state, store.transitions, store.actions(), store.connection],
      write: async (action, call) => (await store.dispatch(action, call)).value,
      stop: () => store.stop(),
    };
  },
};

export const DATABASE: Kind = {
  name: "a database",
  async open(node, { note }, isMigrated) {
    const migrations = [
      "CREATE TABLE notes (text TEXT)",
      ...(isMigrated ? ["ALTER TABLE notes ADD COLUMN tag DEFAULT 'new'"] : []),
    ];
    const db = await openDatabase({
      node,
      migrations,
      transactions: {
        add({ sql }, action: Action) {
          sql`INSERT INTO notes (text) VALUES (${accepted(note("action", action)).text})`;
          return note("result", { ...action });
        },
      },
      queries: { all: ({ sql }) => note("rows", sql`SELECT * FROM notes`) },
    });
    return {
      node: note("member", db.node),
      store: note("member", db),
      streams: [db.state, db.transitions, db.connection, db.live((sql) => note("rows", sql`SELECT * FROM notes`))],
      write: async (action, call) => (await db.dispatch(["add", action], call)).value,
      stop: () => db.stop(),
    };
  },
};

function accepted(action: Action): Action {
  if (action.text === "") throw new Error("no text");
  return action;
}
