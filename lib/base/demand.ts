import { Observable } from "rxjs";

/** Counts those who need something, and reports when the first comes and when the last leaves. */
export class Demand {
  private holders = 0;

  constructor(private readonly onChange: (isNeeded: boolean) => void) {}

  /** Adds a holder. Returns a function that removes it. */
  hold(): () => void {
    const set = this.createSwitch();
    set(true);
    return () => set(false);
  }

  /** Returns the switch of one holder, which is off at first. Repeating a value has no effect. */
  createSwitch(): (isOn: boolean) => void {
    let wasOn = false;
    return (isOn) => {
      if (isOn === wasOn) return;
      wasOn = isOn;
      this.holders += isOn ? 1 : -1;
      if (this.holders === (isOn ? 1 : 0)) this.onChange(isOn);
    };
  }
}

/** Mirrors `source`. Each subscription holds the demand until it ends. */
export function demanding<T>(demand: Demand, source: Observable<T>): Observable<T> {
  return new Observable((subscriber) => {
    subscriber.add(demand.hold());
    return source.subscribe(subscriber);
  });
}
