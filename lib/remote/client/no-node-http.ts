/** Takes the place of `node-http.ts` in a bundle for browsers, which have only `fetch`. See "browser" in package.json. */
export const requestWithNode = (): undefined => undefined;
export const closeIdleConnections = (): void => undefined;
