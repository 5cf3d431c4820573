import { fieldsOf } from "./fields.js";

/** A chain of causes may be a cycle. */
const MAX_CAUSES = 10;

/**
 * Call it for an exception that is stored. Until somebody reads its `stack`, V8 keeps all that its frames refer to, such
 * as a batch of actions or a former state.
 */
export function releaseFrames(error: unknown, depth = 0): void {
  try {
    const { stack, cause } = fieldsOf(error);
    if (stack !== undefined && depth < MAX_CAUSES) releaseFrames(cause, depth + 1);
  } catch {
    // A getter of the application has thrown. That must not change the outcome of its action.
  }
}
