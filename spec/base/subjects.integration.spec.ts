import { BehaviorSubject, config, Subject, type Subscription } from "rxjs";
import { Broadcast, CurrentBroadcast, observersOf } from "../../lib/base/subjects.js";
import { Random } from "../../lib/core/random.js";
import { SEED } from "../support/seed.js";

/** Subscribers come and go at random, also inside handlers. Returns all that could be seen. */
function play(subject: Subject<number>, seed: number): unknown[] {
  const random = new Random(seed);
  const seen: unknown[] = [];
  const subscriptions: Subscription[] = [];
  const leave = () => subscriptions.splice(Math.floor(random.next() * subscriptions.length), 1)[0]?.unsubscribe();
  const change = (id: number): void => {
    if (random.next() < 0.5) return leave();
    const next = (value: number) => (seen.push([id, value]), random.next() < 0.05 && change(-id));
    subscriptions.push(subject.subscribe({ next, complete: () => (seen.push([id, "end"]), leave()) }));
  };
  for (let step = 1; step < 300; step += 1) {
    if (step === 290) subject.complete();
    else if (random.next() < 0.2) subject.next(step);
    else change(step);
    seen.push(subject.observed);
  }
  return seen;
}

describe.each([
  ["Broadcast", () => new Broadcast<number>(), () => new Subject<number>()],
  ["CurrentBroadcast", () => new CurrentBroadcast(0), () => new BehaviorSubject(0)],
])("a %s", (_, create, createPlain) => {
  test("behaves like the subject of RxJS while subscribers come and go", () => {
    for (let seed = SEED; seed < SEED + 100; seed += 1) expect(play(create(), seed)).toEqual(play(createPlain(), seed));
  });

  test("forgets a subscriber at once when it leaves", () => {
    jest.useFakeTimers();
    const onStopped = (config.onStoppedNotification = jest.fn());
    const subject = create();
    const [first] = Array.from({ length: 9 }, () => subject.subscribe());
    first?.unsubscribe();
    subject.next(1);
    jest.runAllTimers();
    config.onStoppedNotification = null;
    jest.useRealTimers();
    expect(onStopped).not.toHaveBeenCalled();
    expect(observersOf(subject)).not.toContain(first);
  });

  test("rewrites its list only a few times while 20,000 subscribers leave, and keeps none of them", () => {
    const subject = create();
    const lengths = new Set<number>();
    for (const subscription of Array.from({ length: 20_000 }, () => subject.subscribe())) {
      subscription.unsubscribe();
      lengths.add(observersOf(subject).length);
    }
    expect(lengths.size).toBeLessThan(20);
    expect(observersOf(subject)).toEqual([]);
  });
});
