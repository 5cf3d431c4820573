/** `Object.freeze` doesn't stop the setters of a `Date`. So a frozen one gets a further prototype, whose setters throw. */
import { isLenient } from "./leniency.js";

type Setter = (this: Date, ...values: unknown[]) => number;

const FROZEN = Symbol.for("rxraft.frozenDate");

/** By the prototype that it extends, because each realm has its own `Date`, and so may a test with a fixed clock. */
const PROTOTYPES = new WeakMap<object, object>();

/** @param date must be extensible, unless it is frozen already. */
export function freezeDate(date: Date): Date {
  if (isFrozenDate(date)) return date;
  const original = Object.getPrototypeOf(date) as Readonly<Record<string, Setter>>;
  if (!PROTOTYPES.has(original)) PROTOTYPES.set(original, withoutSetters(original));
  return Object.setPrototypeOf(date, PROTOTYPES.get(original) as object) as Date;
}

export function isFrozenDate(value: object): boolean {
  return FROZEN in value;
}

function withoutSetters(original: Readonly<Record<string, Setter>>): object {
  const prototype = Object.create(original, { [FROZEN]: { value: true } }) as object;
  for (const name of Object.getOwnPropertyNames(Date.prototype).filter((each) => each.startsWith("set"))) {
    const value: Setter = function (...values) {
      if (isLenient()) return (original[name] as Setter).apply(this, values);
      throw new TypeError(`${name}() can't change a Date of a frozen state; change a copy, such as new Date(date)`);
    };
    Object.defineProperty(prototype, name, { value, writable: true, configurable: true });
  }
  return prototype;
}
