/** What a caller is told of a bug. */
export const UNEXPECTED = /unexpected error at entry \d+; the member's log has the reason$/;

/** Matches the error of a member's call that has met a bug: a fixed message, and the real text in its `cause`. */
export function bugWith(text: string | RegExp): object {
  const message: unknown = typeof text === "string" ? expect.stringContaining(text) : expect.stringMatching(text);
  return { message: expect.stringMatching(UNEXPECTED) as unknown, cause: { message } };
}

/** The real text of a member's refusal, whether or not it is that of a bug. */
export function realTextOf(error: unknown): string {
  const { message, cause } = error as Error;
  return UNEXPECTED.test(message) ? (cause as Error).message : message;
}
