/** Builds the checks of decoded data from small parts. */
import { isRecord } from "../core/is-record.js";

/** `checked` is an earlier value that has passed the same check. A field that is identical in both is not checked again. */
export type Check = (value: unknown, checked?: unknown) => boolean;

export const isText: Check = (value) => typeof value === "string";

export function shape(checks: Readonly<Record<string, Check>>): Check {
  const list = Object.entries(checks);
  return (value, checked) =>
    isRecord(value) &&
    list.every(([name, check]) =>
      isRecord(checked) ? value[name] === checked[name] || check(value[name], checked[name]) : check(value[name]),
    );
}

export function listOf(check: Check): Check {
  return (value) => Array.isArray(value) && value.every((each) => check(each));
}

export function orNull(check: Check): Check {
  return (value) => value === null || check(value);
}

/** For a field that may be absent. */
export function optional(check: Check): Check {
  return (value) => value === undefined || check(value);
}
