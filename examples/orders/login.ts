import { GUEST } from "./schema.ts";

/**
 * Stands in for a login, and checks nothing: whoever sends `Authorization: Bearer ada` is ada. Replace it with a look-up
 * of your session before you expose the service.
 * @returns the guest for a request without a login, and null for an invalid login.
 */
export function loginOf({ authorization }: { readonly authorization?: unknown }): string | null {
  if (typeof authorization !== "string") return GUEST;
  return /^Bearer ([a-z]{1,20})$/.exec(authorization)?.[1] ?? null;
}
