/** Only the text tells these errors of V8 from other `TypeError`s. */
const CHANGES_FROZEN_OBJECT =
  /^Cannot ((add|define) property .*, object is not extensible|assign to read only property .* of object|delete property '.*' of )/;

/**
 * Returns what to append to the message of a reducer's exception; "" unless it has tried to change a frozen object.
 * Never add it to the outcome of an action, which members of all releases must store alike.
 */
export function frozenHintFor(message: string): string {
  return CHANGES_FROZEN_OBJECT.test(message)
    ? "; the state is frozen, so return a changed copy, such as [...list, item] or { ...state, count }"
    : "";
}
