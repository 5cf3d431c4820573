/**
 * Returns `describe` or `it` for tests that need something which a machine may lack. Without it, they are skipped, and
 * their name says what they need. last-lines.js reads it from there.
 *
 *     needing("Linux", process.platform === "linux", it)("reads /proc", () => { … });
 */
export function needing<Body>(
  what: string,
  isPresent: boolean,
  define: Define<Body> & { readonly skip: Define<Body> },
): Define<Body> {
  return isPresent ? define : (name, body) => define.skip(`${name} [needs ${what}]`, body);
}

type Define<Body> = (name: string, body: Body) => void;
