import { Random } from "../../../lib/core/random.js";
import type { CallOptions, RaftEvent } from "../../../lib/index.js";
import { CallLedger, reportedIn } from "../../support/call-ledger.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { SEED } from "../../support/seed.js";
import { type Process, WORLDS, type World } from "./worlds.js";

const STEPS = 40;

/** A process, with its events and with the calls that it has begun before its end. */
class Watched {
  readonly events: RaftEvent[] = [];
  readonly ledger = new CallLedger();
  /** The calls that were pending when the stop or the failure began. */
  interrupted = 0;
  #hasEnded = false;
  #stopping: Promise<void> | null = null;

  constructor(private readonly process: Process) {
    const end = () => void (this.#hasEnded = true);
    process.events.subscribe({ next: (event) => this.events.push(event), error: end, complete: end });
  }

  call(random: Random): void {
    const { calls } = this.process;
    const [kind, call] = defined(calls[Math.floor(random.next() * calls.length)]);
    const made = call(Math.floor(random.next() * 10), optionsFrom(random));
    if (this.#hasEnded) made.catch(() => undefined);
    else void this.ledger.note(kind, made);
  }

  fail(): void {
    this.interrupted += this.ledger.pending;
    this.process.fail?.();
  }

  stop(): Promise<void> {
    this.interrupted += this.ledger.pending;
    return (this.#stopping ??= this.process.stop());
  }
}

function optionsFrom(random: Random): CallOptions {
  const controller = new AbortController();
  const draw = random.next();
  if (draw < 0.05) return { timeoutMs: -1 };
  if (draw < 0.3) return { timeoutMs: 1 + 300 * random.next() };
  if (draw < 0.4) void Promise.resolve().then(() => controller.abort());
  return draw < 0.5 ? { signal: controller.signal } : {};
}

async function run(world: World, random: Random): Promise<Watched[]> {
  const all = world.processes.map((process) => new Watched(process));
  const anyOf = <T>(list: readonly T[]): T => defined(list[Math.floor(random.next() * list.length)]);
  const burst = () => Array.from({ length: anyOf([1, 5, 40]) }, () => anyOf(all).call(random));
  for (let step = 0; step < STEPS; step += 1) {
    const draw = random.next();
    burst();
    await world.advance(anyOf([0, 0, 1, 3]));
    if (draw < 0.1) world.isolate(anyOf(["a", "b", "c"]));
    else if (draw < 0.25) world.heal();
    else if (draw < 0.27) void anyOf(all).stop();
    else if (draw < 0.29) anyOf(all).fail();
    await world.advance(anyOf([0, 5, 100, 700]));
  }
  burst();
  const stops = Promise.all(all.map((each) => each.stop()));
  await world.advance(15_000);
  await stops;
  await world.close();
  return all;
}

/** Returns the situations that have occurred. */
async function check(shape: string, seeds: readonly number[]): Promise<string[]> {
  const seen = new Set<string>();
  for (const seed of seeds)
    for (const { events, ledger, interrupted } of await run(await defined(WORLDS[shape])(), new Random(seed))) {
      expect({ seed, pending: ledger.pending, ...reportedIn(events) }).toEqual({ seed, pending: 0, ...ledger.ended });
      expect(events.map(({ seq }) => seq - defined(events[0]).seq)).toEqual(events.map((_, at) => at));
      expect(events.slice(0, -1).filter(({ type }) => type === "NodeStopped")).toEqual([]);
      for (const key of Object.keys(ledger.ended)) seen.add(key);
      const last = events.at(-1);
      if (last?.type === "NodeStopped" && interrupted > 0) seen.add(last.reason);
    }
  return [...seen];
}

const shapes = Object.keys(WORLDS);

describe.each(shapes)(
  "among %s, the events count each call once, with the outcome that its caller has seen",
  (shape) => {
    test("in one run with faults", async () => {
      expect(await check(shape, [SEED])).toEqual(expect.arrayContaining(["write done", "read done", "write failed"]));
    });

    long(test)("in 60 runs with faults", async () => {
      const seen = await check(
        shape,
        Array.from({ length: 60 }, (_, at) => 1_000 * SEED + at),
      );
      const refused = shape.startsWith("plain") ? [] : ["write refused"];
      const others = [
        "write done",
        "write failed",
        "write unknown",
        "read done",
        "read failed",
        "requested",
        "fatalError",
      ];
      expect(seen.toSorted()).toEqual([...refused, ...others].sort());
    });
  },
);
