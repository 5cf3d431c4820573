// The page and the handler must agree on these rules. An origin is a text such as `http://a.example:8101`.

/** True if two origins are equal. `localhost` and `127.0.0.1` count as one host. */
export function isSameServer(a: string, b: string): boolean {
  const numeric = (origin: string): string => origin.replace(/\/\/localhost(?=:|$)/, "//127.0.0.1");
  return numeric(a) === numeric(b);
}

/** True if a browser looks for this origin on its own machine. */
export function isOwnMachine(origin: string): boolean {
  return /^https?:\/\/((.+\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::1?\])(:\d+)?$/.test(origin);
}
