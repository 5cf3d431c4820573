import type { Client, Sight, World } from "./world.js";

export const CALLS_OF_VISIT = 4;

/**
 * Makes each kind of call for a visitor, all at once. Resolves with the users as whom they were answered or applied.
 * @param name differs for each visit.
 */
export function visit(store: Client, world: World, token: string, name: string): Promise<(string | undefined)[]> {
  const note = `visit ${name}`;
  const authors = (): string[] =>
    world.state.notes.map((each) => each.split(": ")).flatMap(([user = "", text]) => (text === note ? user : []));
  return Promise.all([
    store.query("sight", null, { token }).then((answer) => (answer as Sight).user),
    store.query("sight", null, { token, consistency: "stale" }).then((answer) => (answer as Sight).user),
    store.read({ token }).then(({ user }) => user),
    store.dispatch({ note }, { token }).then(() => authors().join()),
  ]);
}
