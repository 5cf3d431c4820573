/** The reducer of the `store` workload. It changes objects and arrays in many ways, so that views get many kinds of patches. */
import { type Reduced, storeMachine } from "../../../store/replicated-machine.js";
import type { SimulatedMachine } from "../machines.js";
import type { Dice } from "../plan.js";

export const USERS = ["ann", "bob"] as const;
export type User = (typeof USERS)[number];

/** Every view has a `count` of the actions that have changed it. */
export interface Counted {
  readonly count: number;
}

export interface List extends Counted {
  readonly items: Readonly<Record<string, number>>;
  readonly recent: readonly number[];
}

export interface Lists extends Counted {
  readonly lists: Readonly<Record<User, List>>;
}

export interface ListAction {
  readonly type: "put" | "remove" | "reverse" | "refuse";
  readonly user: User;
  readonly item: string;
  readonly value: number;
}

/** The result of an action: the counts of the state and of the user's list after it. */
export interface Counts {
  readonly all: number;
  readonly ofUser: number;
}

const EMPTY_LIST: List = { count: 0, items: {}, recent: [] };
export const NO_LISTS: Lists = { count: 0, lists: { ann: EMPTY_LIST, bob: EMPTY_LIST } };

export const LISTS: SimulatedMachine<ListAction, Reduced, void, Lists> = {
  create: () => storeMachine({ reducer: listsAfter, initial: NO_LISTS, result: countsOf }),
  nextCommand: (dice) => nextAction(dice, dice.pick(USERS)),
};

export function nextAction(dice: Dice, user: User): ListAction {
  const type = dice.pick(["put", "put", "put", "put", "remove", "remove", "reverse", "refuse"] as const);
  return { type, user, item: dice.pick(["a", "b", "c", "d", "e", "1", "2"]), value: dice.whole(1, 1e9) };
}

export function listsAfter(state: Lists, action: ListAction): Lists {
  if (action.type === "refuse") throw new Error("on purpose");
  return {
    count: state.count + 1,
    lists: { ...state.lists, [action.user]: listAfter(state.lists[action.user], action) },
  };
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

function countsOf({ count, lists }: Lists, { user }: ListAction): Counts {
  return { all: count, ofUser: lists[user].count };
}
