/** A bearer token, or a function that returns the current one. The function is called for every request. */
export type Token = string | (() => string | null | undefined | Promise<string | null | undefined>);

/** True for text that fits into a header. */
export function isToken(value: unknown): value is string {
  return typeof value === "string" && /^[\x21-\x7e]+$/.test(value);
}
