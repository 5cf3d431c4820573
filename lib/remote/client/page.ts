/** What a remote store needs to know of the page or the process in which it runs. */
import { fromEvent, map, NEVER, type Observable, of, startWith } from "rxjs";
import { type Clock, systemClock } from "../../base/ports.js";

interface Globals {
  readonly document?: EventTarget & { readonly visibilityState: string; readonly defaultView?: EventTarget | null };
  readonly location?: { readonly href: string };
  readonly process?: {
    readonly pid?: number;
    readonly env?: Readonly<Record<string, string | undefined>>;
  };
  readonly Deno?: { readonly permissions?: { querySync?(permission: object): { readonly state: string } } };
  /** Of zone.js. */
  readonly Zone?: {
    readonly root?: { run<T>(work: () => T): T };
    readonly current?: { wrap(callback: () => void, source: string): () => void };
  };
}

const globals = globalThis as unknown as Globals;

/**
 * Angular with zone.js is stable only while its zone has no timer, and a remote store always has one. So the timers run
 * outside. Their callbacks return to the zone, because that is what makes Angular look for changes.
 */
export const clientClock: Clock = {
  ...systemClock,
  schedule(delayMs, callback) {
    const inZone = globals.Zone?.current?.wrap(callback, "rxraft") ?? callback;
    return outsideZone(() => systemClock.schedule(delayMs, inZone));
  },
};

/** Its timers don't keep a process alive. */
export const backgroundClock: Pick<Clock, "schedule"> = {
  schedule(delayMs, callback) {
    if (isPage()) return clientClock.schedule(delayMs, callback);
    const timer = setTimeout(callback, delayMs);
    (timer as { unref?(): void }).unref?.();
    return () => clearTimeout(timer);
  },
};

/** Starts something for which an application with zone.js must not wait. */
export function outsideZone<T>(start: () => T): T {
  const root = globals.Zone?.root;
  return root === undefined ? start() : root.run(start);
}

/** Also true in a web worker, which shares the connections of its page. */
export function isPage(): boolean {
  return globals.location !== undefined;
}

/** True in a page, unless it is known to reach the origin by HTTP/2 or 3, which carry many requests on one connection. */
export function hasFewConnections(origin: string): boolean {
  if (!isPage()) return false;
  const entries: readonly { readonly name: string; readonly nextHopProtocol?: string }[] = performance.getEntries();
  const latest = entries.findLast(({ name, nextHopProtocol }) => nextHopProtocol && name.startsWith(`${origin}/`));
  return !/^h[23]/.test(latest?.nextHopProtocol ?? "");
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

/** Emits when the page is closed or left. The browser may show it again later. */
export function pageHides(): Observable<unknown> {
  const window = globals.document?.defaultView;
  return window ? fromEvent(window, "pagehide") : NEVER;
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
  const pid = globals.process?.pid;
  return pid === undefined ? "a page" : `${hostName()?.slice(0, 200) ?? "process"} ${pid}`;
}

/** Without `--allow-env`, Deno throws at a look at a variable, or asks on the terminal. */
function hostName(): string | undefined {
  const permission = globals.Deno?.permissions?.querySync?.({ name: "env", variable: "HOSTNAME" });
  return (permission?.state ?? "granted") === "granted" ? globals.process?.env?.["HOSTNAME"] : undefined;
}
