/** The reducer of the `store` workload. It changes objects and arrays in many ways, so that views get many kinds of patches. */
import type { ReducerContext } from "../../../../lib/store/context.js";
import { type Reduced, storeMachine } from "../../../../lib/store/reducer/replicated-machine.js";
import type { SimulatedMachine, TaggedCommand } from "../../../../lib/testing/simulation/machines.js";
import type { Dice } from "../../../../lib/testing/simulation/plan.js";

export const USERS = ["ann", "bob"] as const;
export type User = (typeof USERS)[number];

/** Every view has a `count` of the actions that have changed it. */
export interface Counted {
  readonly count: number;
}

interface List extends Counted {
  readonly items: Readonly<Record<string, number>>;
  readonly recent: readonly number[];
}

export interface Lists extends Counted {
  readonly lists: Readonly<Record<User, List>>;
  /** The version whose shape the state has. */
  readonly shape: number;
  /** Hashes the version of each reducer and each `up` that has run since the first action. */
  readonly trail: number;
  /** No result depends on this, so only a comparison of the states can find a mistake in it. */
  readonly removals: Readonly<Record<User, number>>;
  readonly padding?: string;
}

export interface ListAction {
  readonly type: "put" | "remove" | "reverse" | "refuse";
  readonly user: User;
  readonly item: string;
  readonly value: number;
  /** Only in a run with timers. */
  readonly timer?: TimerOrder;
}

/** Sets a timer for so many ms later, makes a will, or cancels either. Once it has fired, it `repeats` at once. */
export interface TimerOrder {
  readonly name: string;
  readonly when: number | "gone" | "never";
  readonly repeats: number;
  /** Its action is refused on purpose, or meets a bug in the releases up to this version. */
  readonly fails?: "on purpose" | number;
}

/** The action of a timer. It changes no list, so that a replay of the actions alone gives the same results. */
export interface Ring extends TimerOrder {
  readonly type: "ring";
  /** The id of the action. */
  readonly setBy: number;
}

/** The result of an action: the counts of the state and of the user's list after it. */
export interface Counts {
  readonly all: number;
  readonly ofUser: number;
}

const EMPTY_LIST: List = { count: 0, items: {}, recent: [] };
export const NO_LISTS: Lists = {
  count: 0,
  lists: { ann: EMPTY_LIST, bob: EMPTY_LIST },
  shape: 0,
  trail: 0,
  removals: { ann: 0, bob: 0 },
};

export const REFUSAL = "on purpose";

/** The case in which `wrongListsAfter` is wrong, and where. */
export const RARE_CASE = { type: "remove", user: "bob", item: "e" } as const;
export const WRONG_PATH = "state.removals.bob";

/** The servers get their machines from `Programs`. This one replays the log. */
export const LISTS: SimulatedMachine<ListAction, Reduced, void, Lists> = {
  create: () => storeMachine({ reducer: listsAfter, initial: NO_LISTS, result: countsOf }),
  nextCommand: (dice) => nextAction(dice, dice.pick(USERS)),
};

export function nextAction(dice: Dice, user: User): ListAction {
  const type = dice.pick(["put", "put", "put", "put", "remove", "remove", "reverse", "refuse"] as const);
  return { type, user, item: dice.pick(["a", "b", "c", "d", "e", "1", "2"]), value: dice.whole(1, 1e9) };
}

export function nextTimer(dice: Dice, version: number): TimerOrder {
  const when = dice.pick([
    -100,
    0,
    dice.whole(1, 300),
    dice.whole(1, 3000),
    dice.whole(1, 3000),
    "gone",
    "gone",
    "never",
  ] as const);
  return {
    name: `${when === "gone" && dice.chance(0.8) ? "will" : "timer"} ${dice.whole(1, 8)}`,
    when,
    repeats: dice.pick([0, 0, 0, 2]),
    ...(dice.chance(0.2) && { fails: dice.pick([REFUSAL, version, version] as const) }),
  };
}

export function hasBug({ fails }: TimerOrder, version: number): boolean {
  return typeof fails === "number" && version <= fails;
}

/** Does what an action asks of the timers. */
export function setTimers(
  { id, command }: TaggedCommand,
  { now, at, whenGone, cancel }: ReducerContext<TaggedCommand>,
  version: number,
): void {
  const action = command as ListAction | Ring;
  if (action.type === "ring") {
    if (action.repeats > 0) at(action.name, now, { id, command: { ...action, repeats: action.repeats - 1 } });
    if (action.fails === REFUSAL) throw new Error(REFUSAL);
    if (hasBug(action, version)) throw new TypeError("a bug of this release");
  } else if (action.timer !== undefined) {
    const { name, when } = action.timer;
    const ringing = { id, command: { ...action.timer, type: "ring", setBy: id } satisfies Ring };
    if (when === "never") cancel(name);
    else if (when === "gone") whenGone(name, ringing);
    else at(name, now + when, ringing);
  }
}

/** The reducer of a version. */
export function listsAfter(state: Lists, action: ListAction, version = 0): Lists {
  const { type, user } = action;
  if (type === "refuse") throw new Error(REFUSAL);
  return {
    ...state,
    count: state.count + 1,
    lists: { ...state.lists, [user]: listAfter(state.lists[user], action) },
    trail: (Math.imul(state.trail, 31) + version + 1) | 0,
    removals: type === "remove" ? { ...state.removals, [user]: state.removals[user] + 1 } : state.removals,
  };
}

export function wrongListsAfter(state: Lists, action: ListAction, version: number): Lists {
  const next = listsAfter(state, action, version);
  const isRare = action.type === RARE_CASE.type && action.user === RARE_CASE.user && action.item === RARE_CASE.item;
  return isRare ? { ...next, removals: state.removals } : next;
}

/** The `up` of a version. It turns the `initial` of the version before into its own. */
export function migrated(state: Lists, version: number): Lists {
  return { ...state, shape: version, trail: Math.imul(state.trail, 2 * version + 1) };
}

/** What a user sees. The user "" is a member, or a client with a role. */
export function viewOf(state: Lists, user: User | ""): Counted {
  return user === "" ? state : state.lists[user];
}

function listAfter({ count, items, recent }: List, { type, item, value }: ListAction): List {
  const entries = Object.entries(items);
  if (type === "put")
    return { count: count + 1, items: { ...items, [item]: value }, recent: [...recent.slice(-11), value] };
  return {
    count: count + 1,
    items: Object.fromEntries(type === "remove" ? entries.filter(([name]) => name !== item) : entries.toReversed()),
    recent: type === "remove" ? recent.toSpliced(value % 12, 1) : recent.toReversed(),
  };
}

export function countsOf({ count, lists }: Lists, { user }: ListAction): Counts {
  return { all: count, ofUser: lists[user].count };
}
