/** The state and its actions. Only the members run the reducer; the page takes the types and the addresses. */
export const origins = { a: "http://127.0.0.1:8801", b: "http://127.0.0.1:8802", c: "http://127.0.0.1:8803" };

export interface Todo {
  readonly id: number;
  readonly text: string;
  readonly isDone: boolean;
}

export type Lists = Readonly<Record<string, readonly Todo[]>>;

export type Action =
  | { readonly type: "add"; readonly user: string; readonly text: string }
  | { readonly type: "mark"; readonly user: string; readonly id: number; readonly isDone: boolean };

export const MAX_TEXT = 200;
const MAX_TODOS = 1_000;

export function reducer(lists: Lists, action: Action): Lists {
  const list = listOf(lists, action.user);
  if (action.type === "mark") {
    const { user, id, isDone } = action;
    return { ...lists, [user]: list.map((todo) => (todo.id === id ? { ...todo, isDone } : todo)) };
  }
  if (list.length >= MAX_TODOS) throw new Error("the list is full"); // refuses the action
  return { ...lists, [action.user]: [...list, { id: list.length + 1, text: action.text, isDone: false }] };
}

/** A user may be called "constructor". */
export function listOf(lists: Lists, user: string): readonly Todo[] {
  return Object.hasOwn(lists, user) ? (lists[user] ?? []) : [];
}

/** An action comes from the network, so it may be anything. */
export function isAction(action: unknown): action is Action {
  const { type, text, id, isDone } = Object(action) as Record<string, unknown>;
  if (type === "add") return typeof text === "string" && text.length <= MAX_TEXT;
  return type === "mark" && typeof id === "number" && typeof isDone === "boolean";
}
