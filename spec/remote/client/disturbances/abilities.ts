import { isDeepStrictEqual } from "node:util";
import { audit, map, repeat, startWith, switchMap } from "rxjs";
import { after, pause } from "../../../../lib/base/waits.js";
import { ofType, type RaftEvent, type ReadOptions } from "../../../../lib/index.js";
import {
  type ConnectOptions,
  type Lock,
  onSchedule,
  ProposalIndeterminateError,
  whileHolding,
} from "../../../../lib/remote/client/index.js";
import { CallLedger, reportedIn } from "../../../support/call-ledger.js";
import { defined } from "../../../support/defined.js";
import type { Client, Sight, World } from "./world.js";

interface Use {
  readonly store: Client;
  readonly world: World;
  /** Takes each error that the store tells its application. */
  readonly report: (error: unknown) => void;
  /** Calls `work` again and again, and reports its errors. */
  readonly every: (ms: number, work: () => Promise<unknown>) => void;
}

export interface Watched {
  /** What the ability keeps up to date. */
  readonly shown?: () => Sight | undefined;
  /** Asserts that the ability works now, and that it has lost nothing in silence. */
  readonly check: (outcome: { readonly errors: readonly string[] }) => void;
}

export interface Ability {
  readonly options?: ConnectOptions;
  use(use: Use): Watched;
}

export const ABILITIES: Readonly<Record<string, Ability>> = {
  state: {
    use: ({ store, world }) => ({
      shown: () => store.state.value,
      check: () => expectCurrent(store.state.value, world),
    }),
  },
  "follow with changing queries": {
    use({ store, world, report }) {
      const [lasting, large] = [store.follow("sight", "lasting"), store.follow("large")];
      for (const query of [lasting, large]) query.subscribe({ error: report });
      let typed = 0;
      let found: Sight | undefined;
      after(1_700, world.cluster.clock)
        .pipe(
          repeat(),
          map(() => (typed += 1)),
          startWith(0),
          switchMap((text) => store.follow("sight", text)),
        )
        .subscribe({ next: (answer) => (found = answer as Sight), error: report });
      return {
        shown: () => lasting.value as Sight | undefined,
        check() {
          for (const answer of [found, lasting.value as Sight]) expectCurrent(answer, world);
          expect(found?.argument).toBeGreaterThanOrEqual(typed - 1);
          expect(large.value).toHaveLength(2_000);
        },
      };
    },
  },
  query: querying({}),
  "stale query": querying({ consistency: "stale" }),
  dispatch: {
    use({ store, world, every }) {
      /** For each note, as its user's: how often it may be in the state. */
      const counts = new Map<string, readonly number[]>();
      let last: Sight | undefined;
      every(700, async () => {
        const made = { user: world.conditions.user, tick: world.cluster.clock.now() };
        const note = `${made.user}: ${made.tick}`;
        counts.set(note, [0, 1]);
        try {
          await store.dispatch({ note: String(made.tick) });
          counts.set(note, [1]);
          last = made;
        } catch (error) {
          if (!(error instanceof ProposalIndeterminateError)) counts.set(note, [0]);
          throw error;
        }
      });
      return {
        check() {
          const { notes } = world.state;
          expectCurrent(last, world);
          expect(notes.filter((note) => !counts.has(note) && !note.includes(": visit "))).toEqual([]);
          for (const [note, allowed] of counts) expect(allowed).toContain(notes.filter((each) => each === note).length);
        },
      };
    },
  },
  "the reports of calls": {
    use({ store, world, every }) {
      const { clock } = world.cluster;
      const ledger = new CallLedger();
      const events: RaftEvent[] = [];
      store.events.subscribe((event) => events.push(event));
      for (const method of ["dispatch", "query", "read"] as const) {
        const call = store[method].bind(store) as (...args: unknown[]) => Promise<unknown>;
        const noted = (...args: unknown[]) => ledger.note(method === "dispatch" ? "write" : "read", call(...args));
        Object.assign(store, { [method]: noted }); // visitors make calls too
      }
      const differences: unknown[] = [];
      // A report has all calls that have ended before it. Their callers have seen them by then.
      const compare = () => isDeepStrictEqual(reportedIn(events), ledger.ended) || differences.push(clock.now());
      store.events
        .pipe(
          ofType("CallsEnded"),
          audit(() => Promise.resolve()),
        )
        .subscribe(compare);
      every(1_900, () => Promise.allSettled([store.query("sight", null)]));
      every(1_300, () => Promise.allSettled([store.dispatch({ tick: 0 })]));
      return { check: () => expect([differences, reportedIn(events)["read done"]]).toEqual([[], expect.any(Number)]) };
    },
  },
  locks: {
    use({ store, world, report }) {
      const { clock } = world.cluster;
      let lock: Lock | undefined;
      const hold = async (): Promise<void> => {
        lock = await store.lock("door");
        await pause(Infinity, clock, lock.signal);
        lock.signal.throwIfAborted();
      };
      const keep = (): void =>
        void hold().catch((error: unknown) => {
          report(error);
          clock.schedule(500, keep);
        });
      keep();
      return { check: () => expectHeld(lock, world) };
    },
  },
  jobs: {
    use({ store, world, report }) {
      const runs: Lock[] = [];
      const job = ({ lock, signal }: { lock: Lock; signal: AbortSignal }): Promise<void> => {
        runs.push(lock);
        return pause(Infinity, world.cluster.clock, signal);
      };
      whileHolding(store, "job", job, { onError: report });
      return {
        check({ errors }) {
          expectHeld(runs.at(-1), world);
          expect(errors.filter((name) => name === "LockLostError")).toHaveLength(runs.length - 1);
        },
      };
    },
  },
  schedules: {
    use({ store, world, report }) {
      const slots: number[] = [];
      onSchedule(store, "*/2 * * * * *", ({ slot }) => void slots.push(Number(slot)), {
        name: "report",
        anywhere: true,
        onError: report,
      });
      return {
        check({ errors }) {
          expect(world.cluster.clock.wallTime() - defined(slots.at(-1))).toBeLessThan(2_500);
          expect(slots.length - new Set(slots).size).toBeLessThanOrEqual(errors.length);
        },
      };
    },
  },
  presence: {
    options: { presence: "here" },
    use({ store, world }) {
      let losses = 0;
      store.events.pipe(ofType("PresenceLost")).subscribe(() => (losses += 1));
      return {
        check() {
          expect(world.state).toMatchObject({ online: [world.conditions.user], departures: 0 });
          expect(losses).toBeLessThanOrEqual(1);
        },
      };
    },
  },
};

function querying(options: ReadOptions): Ability {
  return {
    use({ store, world, every }) {
      let answer: Sight | undefined;
      every(700, async () => {
        answer = (await store.query("sight", undefined, options)) as Sight;
        expect(answer.user).toBe(world.conditions.user);
      });
      return { check: () => expectCurrent(answer, world) };
    },
  };
}

function expectCurrent(sight: Sight | undefined, { cluster, conditions }: World): void {
  expect(sight?.user).toBe(conditions.user);
  expect(cluster.clock.now() - defined(sight).tick).toBeLessThan(2_500);
}

function expectHeld(lock: Lock | undefined, { cluster, conditions }: World): void {
  const { held, name, fencingToken: token } = defined(lock);
  expect([held, cluster.member("a").service.coordinationService.tables.locks.holderOf(name)]).toMatchObject([
    true,
    { token, user: conditions.user },
  ]);
}
