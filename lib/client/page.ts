/** What a remote store needs to know of the page or the process in which it runs. */
import { fromEvent, map, type Observable, of, startWith } from "rxjs";

interface Globals {
  readonly document?: EventTarget & { readonly visibilityState: string };
  readonly location?: { readonly href: string };
  readonly process?: {
    readonly pid?: number;
    readonly env?: Readonly<Record<string, string | undefined>>;
    getBuiltinModule?(name: string): unknown;
  };
}

const globals = globalThis as unknown as Globals;

/** Also true in a web worker, which shares the connections of its page. */
export function isPage(): boolean {
  return globals.location !== undefined;
}

export function isPageHidden(): boolean {
  return globals.document?.visibilityState === "hidden";
}

/** Emits at once, and whenever the page is shown or hidden. */
export function isPageShown(): Observable<boolean> {
  if (globals.document === undefined) return of(true);
  return fromEvent(globals.document, "visibilitychange").pipe(
    startWith(null),
    map(() => !isPageHidden()),
  );
}

/** The URL to which relative ones refer. */
export function pageUrl(): string | undefined {
  return globals.location?.href;
}

/** A browser doesn't tell a page whether a foreign server is down, or has refused the page. */
export function foreignPageAdvice(url: string): string {
  const { origin } = new URL(pageUrl() ?? url);
  return origin === new URL(url).origin ? "" : ` (if the member runs, add ${origin} to its allowedOrigins)`;
}

/** In a container, `HOSTNAME` is the name of the pod. */
export function processName(): string {
  const { pid, env } = globals.process ?? {};
  return pid === undefined ? "a page" : `${env?.["HOSTNAME"]?.slice(0, 200) ?? "process"} ${pid}`;
}

/** Returns a module of Node.js, or undefined elsewhere. An `import` would break the bundles for browsers. */
export function nodeModule(name: string): unknown {
  return globals.process?.getBuiltinModule?.(name);
}
