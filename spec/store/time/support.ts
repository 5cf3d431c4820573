import { type RaftEvent, type ReducerContext, Table } from "../../../lib/index.js";
import { StoreCluster } from "../../support/store-cluster.js";

export const HOUR_MS = 3_600_000;

/** What the reducer has seen of one action. */
export interface Note {
  readonly text: string;
  readonly now: number;
  readonly user: string;
  readonly client: number;
}

/** An action does its steps in this order. */
export interface Script {
  readonly note?: string;
  readonly cancel?: string;
  readonly at?: readonly (readonly [name: string, afterMs: number, action: Script])[];
  /** Sets this timer to the same action, for `now`. */
  readonly repeat?: string;
  readonly whenGone?: readonly [name: string, action: Script];
  readonly refuse?: string;
}

export function scripted(notes: Table<Note, number>, action: Script, context: ReducerContext<Script>) {
  const { now, user, client, at, whenGone, cancel } = context;
  if (action.cancel !== undefined) cancel(action.cancel);
  for (const [name, afterMs, later] of action.at ?? []) at(name, now + afterMs, later);
  if (action.repeat !== undefined) at(action.repeat, now, action);
  if (action.whenGone !== undefined) whenGone(...action.whenGone);
  if (action.refuse !== undefined) throw new Error(action.refuse);
  return action.note === undefined ? notes : notes.with(notes.size, { text: action.note, now, user, client });
}

export const SCRIPTED = { reducer: scripted, initial: new Table<Note, number>(), context: true, result: undefined };

/** An action that sets a timer, whose own action notes its name. */
export const timer = (name: string, afterMs: number): Script => ({ at: [[name, afterMs, { note: name }]] });

/** Three members with the reducer `scripted`. */
export async function started(options: object = {}) {
  const events: RaftEvent[] = [];
  const { node, ...others } = options as { node?: object };
  const reporter = (event: RaftEvent): unknown => events.push(event);
  const cluster = await StoreCluster.started({ ...SCRIPTED, ...others, node: { reporter, ...node } } as never);
  const notesOf = (id: string): Note[] => (cluster.member(id).store.state.value as unknown as Table<Note>).range();
  return {
    cluster,
    events,
    notesOf,
    textsOf: (id: string) => notesOf(id).map(({ text }) => text),
    dispatch: ({ store }: { store: { dispatch(action: never): Promise<{ index: number }> } }, action: unknown) =>
      cluster.run(store.dispatch(action as never)),
    connect: (settings: object = {}) => cluster.connect({ hasState: false, ...settings }),
    lastIndex: async () => (await cluster.leader()).store.metrics.value.lastLog.index,
  };
}
