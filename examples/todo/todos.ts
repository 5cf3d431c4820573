/** The state, its actions and its queries. Only the members run them; the page takes the types and the addresses. */
import type { Table } from "rxraft";

export const origins = { a: "http://127.0.0.1:8801", b: "http://127.0.0.1:8802", c: "http://127.0.0.1:8803" };

export interface Todo {
  readonly id: number;
  readonly text: string;
  readonly isDone: boolean;
}

export interface State {
  /** The keys sort by user, so each user's list is one range. */
  readonly todos: Table<Todo, readonly [user: string, id: number]>;
}

export type Action =
  | { readonly type: "add"; readonly user: string; readonly text: string }
  | { readonly type: "mark"; readonly user: string; readonly id: number; readonly isDone: boolean };

export const MAX_TEXT = 200;
const MAX_TODOS = 1_000;

export function reducer({ todos }: State, action: Action): State {
  const { user } = action;
  if (action.type === "mark") {
    const todo = todos.get([user, action.id]);
    if (todo === undefined) throw new Error("there is no such to-do"); // refuses the action
    return { todos: todos.with([user, todo.id], { ...todo, isDone: action.isDone }) };
  }
  const id = 1 + (todos.range({ prefix: [user], reverse: true, limit: 1 })[0]?.id ?? 0);
  if (id > MAX_TODOS) throw new Error("the list is full");
  return { todos: todos.with([user, id], { id, text: action.text, isDone: false }) };
}

/** `user` comes from the grant, so nobody can ask for another's list. */
export const queries = {
  mine: ({ state, user }: { state: State; user: string }) => state.todos.range({ prefix: [user] }),
};

/** An action comes from the network, so it may be anything. */
export function isAction(action: unknown): action is Action {
  const { type, text, id, isDone } = Object(action) as Record<string, unknown>;
  if (type === "add") return typeof text === "string" && text.length <= MAX_TEXT;
  return type === "mark" && typeof id === "number" && typeof isDone === "boolean";
}
