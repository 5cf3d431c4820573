/** The state, its actions and its queries. Only the members run them; the page takes the types and the addresses. */
import type { ReducerContext, Table } from "rxraft";

export const origins = { a: "http://127.0.0.1:8801", b: "http://127.0.0.1:8802", c: "http://127.0.0.1:8803" };

export interface Todo {
  readonly id: number;
  readonly text: string;
  readonly isDone: boolean;
}

export interface State {
  /** The keys sort by user, so each user's list is one range. */
  readonly todos: Table<Todo, readonly [user: string, id: number]>;
  /** The user of each open tab. */
  readonly tabs: Table<string, number>;
}

export type Action =
  | { readonly type: "add"; readonly text: string }
  | { readonly type: "mark"; readonly id: number; readonly isDone: boolean }
  | { readonly type: "here" }
  | { readonly type: "gone"; readonly client: number };

export const MAX_TEXT = 200;
const MAX_TODOS = 1_000;

/** `user` comes from the grant, so nobody can change another's list. */
export function reducer(state: State, action: Action, { user, client, whenGone }: ReducerContext<Action>): State {
  const { todos, tabs } = state;
  if (action.type === "gone") return { ...state, tabs: tabs.without(action.client) };
  if (action.type === "here") {
    whenGone(`tab/${client}`, { type: "gone", client });
    return { ...state, tabs: tabs.with(client, user) };
  }
  if (action.type === "mark") {
    const todo = todos.get([user, action.id]);
    if (todo === undefined) throw new Error("there is no such to-do"); // refuses the action
    return { ...state, todos: todos.with([user, todo.id], { ...todo, isDone: action.isDone }) };
  }
  const id = 1 + (todos.range({ prefix: [user], reverse: true, limit: 1 })[0]?.id ?? 0);
  if (id > MAX_TODOS) throw new Error("the list is full");
  return { ...state, todos: todos.with([user, id], { id, text: action.text, isDone: false }) };
}

export const queries = {
  mine: ({ state, user }: { state: State; user: string }) => state.todos.range({ prefix: [user] }),
  online: ({ state }: { state: State }) => [...new Set(state.tabs.range())].sort(),
};

/** An action comes from the network, so it may be anything. Only a will may say "gone". */
export function isAction(action: unknown): action is Action {
  const { type, text, id, isDone } = Object(action) as Record<string, unknown>;
  if (type === "add") return typeof text === "string" && text.length <= MAX_TEXT;
  if (type === "mark") return typeof id === "number" && typeof isDone === "boolean";
  return type === "here";
}
