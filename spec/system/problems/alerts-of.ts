import { asyncScheduler, from, map, mergeMap, timer } from "rxjs";
import { type Alert, type AlertSource, type GroupedAlert, type Problem, toAlerts } from "../../../lib/index.js";
import { marbles } from "../../support/marbles.js";

export type Timed<A> = A & { readonly second: number };

/** Plays the lists to `toAlerts`, without and with `group`, until the last one. */
export function alertsOf(lists: readonly Timed<{ readonly problems: readonly Problem[] }>[]) {
  const [single, grouped]: [Timed<Alert>[], Timed<GroupedAlert>[]] = [[], []];
  marbles(() => {
    const metrics = from(lists).pipe(mergeMap((list) => timer(1_000 * list.second).pipe(map((): AlertSource => list))));
    const second = () => asyncScheduler.now() / 1_000;
    metrics.pipe(toAlerts()).subscribe((alert) => single.push({ ...alert, second: second() }));
    metrics.pipe(toAlerts({ group: true })).subscribe((alert) => grouped.push({ ...alert, second: second() }));
  });
  return { single, grouped };
}
