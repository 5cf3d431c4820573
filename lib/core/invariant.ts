/** Thrown if an invariant is broken. The node must stop, because its data may be wrong. */
export class InvariantError extends Error {
  override readonly name = "InvariantError";
}

/**
 * Throws unless `holds`. Use it for conditions that correct servers never break.
 * @param message called only on failure, so that a successful check does not build the text.
 * @throws {InvariantError}
 */
export function invariant(holds: boolean, message: () => string): asserts holds {
  if (!holds) throw new InvariantError(message());
}
