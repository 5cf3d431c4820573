import type { Client, Sight, World } from "./world.js";

export const CALLS_OF_VISIT = 5;

/**
 * Makes each kind of call for a visitor, all at once. Resolves with the users as whom they were answered or applied.
 * @param name differs for each visit.
 */
export function visit(store: Client, world: World, login: string, name: string): Promise<(string | undefined)[]> {
  const note = `visit ${name}`;
  const authors = (): string[] =>
    world.state.notes.map((each) => each.split(": ")).flatMap(([user = "", text]) => (text === note ? user : []));
  return world.as(login, () =>
    Promise.all([
      store.query("sight").then((answer) => (answer as Sight).user),
      store.query("sight", null, { consistency: "stale" }).then((answer) => (answer as Sight).user),
      store.read().then(({ user }) => user),
      store.dispatch({ note }).then(() => authors().join()),
      store.lock(name).then(async (lock) => {
        const holder = world.holderOf(name);
        await lock.release();
        return holder;
      }),
    ]),
  );
}
