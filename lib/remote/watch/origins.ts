// Rules for comparing origins, such as `http://a.example:8101`. The dashboard and `opsHandler` share them.

/** True if two origins are equal. `localhost` and `127.0.0.1` count as one host. */
export function isSameServer(a: string, b: string): boolean {
  const numeric = (origin: string): string => origin.replace(/\/\/localhost(?=:|$)/, "//127.0.0.1");
  return numeric(a) === numeric(b);
}

/** True if the origin points to the browser's own machine, as `http://localhost:8101` does. */
export function isOwnMachine(origin: string): boolean {
  return /^https?:\/\/((.+\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::1?\])(:\d+)?$/.test(origin);
}
