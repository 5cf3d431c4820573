import type { CallOptions } from "../../base/call.js";
import { anything, checked, flag, positive, rule, whole } from "../../base/check.js";
import type { ConfigProblem } from "../../base/errors.js";
import { isName, MAX_NAME } from "../../store/coordination/fields.js";
import { newSecret, secureRandom } from "../../store/coordination/clock-and-random.js";
import { type Reporter, reporterProblems } from "../../events/reporter.js";
import { callerOf } from "../member/protocol.js";
import type { RemoteStore, Store } from "../../store/interface.js";
import type { UnknownQueries } from "../../store/queries/interface.js";
import { credentialProblems, type Credentials, identifier } from "./credentials.js";
import { HttpLink } from "./http-link.js";
import { backgroundClock, clientClock, isPageShown, pageUrl, processName } from "./page.js";
import { openRemoteStore, LISTENER_OPTIONS } from "./remote-store.js";

/** `timeoutMs` and `signal` apply only to `connect` itself. */
export interface ConnectOptions extends CallOptions, Credentials {
  /** With false, the store does not follow the state. Locks, jobs, `dispatch` and `read` work without it. Default true. */
  readonly state?: boolean;
  /**
   * The `version` of the reducer for which this client was written. Members with a lower one show it no state and no
   * answers, so it moves on. They refuse its actions with an `OutdatedError`. Default 0.
   */
  readonly version?: number;
  /**
   * An action that says that this client is there. `connect` dispatches it, and the store does so again whenever its wills
   * have fired, as soon as its page is visible. The members need `context: true`.
   *
   * If the members refuse that or a renewal of the wills, as after a logout, `onUnhandledError` gets the error once. An
   * outage shows only in `connection`.
   */
  readonly presence?: unknown;
  /** Names this client in events, and in the lists of locks and clients. Default: the variable `HOSTNAME`, and the id of the process. */
  readonly name?: string;
  /** The time limit of calls that have no `timeoutMs`, and for how long `state` bears refusals. Default 10 000. */
  readonly requestTimeoutMs?: number;
  /** Receives every event of the store, from the first. An Observer completes when the store stops, or `connect` fails. */
  readonly reporter?: Reporter;
  /**
   * Called with the first exception of each subscriber of the store's streams and jobs. Default: RxJS's
   * `config.onUnhandledError` if set, else `console.error`.
   */
  readonly onUnhandledError?: (error: unknown) => void;
}

/**
 * Connects a process or a page to the store of a cluster, without making it a member. The store has the interface of a
 * member's store. It uses one of the URLs at a time, and moves on to the next when that member fails or is cut off.
 *
 * `S` is the type of this client's view of the state, `A` of an action, and `R` of an action's result.
 *
 * In Node.js, it uses the global agents of `node:http` and `node:https`.
 *
 * @param urls where the members serve their `storeHandler`, or the path `/store` of `rxraft serve`. One load balancer
 * will do. In a page, a URL may be relative.
 * @throws {AccessError} if the members refuse the client.
 * @throws {TimeoutError} that says for each URL why it has failed.
 * @throws {ConfigError} if an option is wrong, or no store is served at the URLs.
 * @example
 * const todos = await connect<Todo[], Action>('/todos');
 * todos.state.subscribe({ next: render, error: showError });
 * await todos.dispatch({ type: 'add', text: 'Buy milk' });
 */
export function connect<S = unknown, A = unknown, R = never, Q = UnknownQueries, Dispatch = unknown>(
  urls: string | URL | readonly (string | URL)[],
  options?: ConnectOptions,
): Promise<RemoteStore<S, A, R, Q, Dispatch>>;
export async function connect(
  urls: string | URL | readonly (string | URL)[],
  options: ConnectOptions = {},
): Promise<Store<unknown, unknown>> {
  const problems: ConfigProblem[] = [];
  const bases = basesOf(urls, problems);
  const { token, headers, timeoutMs, signal, presence } = options ?? {}; // `checked` refuses null
  problems.push(...credentialProblems({ token, headers }), ...reporterProblems(options?.reporter));
  const rules = {
    token: anything(undefined),
    headers: anything(undefined),
    timeoutMs: anything(undefined), // `openRemoteStore` checks the options of a call
    signal: anything(undefined),
    presence: anything(undefined),
    state: flag(true),
    version: whole({ min: 0 }, 0),
    name: rule(`1 to ${MAX_NAME} characters`, isName, processName()),
    requestTimeoutMs: positive(10_000),
    ...LISTENER_OPTIONS,
  };
  const {
    state: hasState,
    version,
    name,
    requestTimeoutMs,
    reporter,
    onUnhandledError,
  } = checked(options, rules, problems);
  const caller = callerOf(newSecret(secureRandom), version, name);
  const links = bases.map((base) => new HttpLink(base, caller));
  const settings = {
    identify: identifier({ token, headers }),
    clock: clientClock,
    backgroundClock,
    random: secureRandom,
    isShown: isPageShown(),
    hasState,
    version,
    requestTimeoutMs,
    presence,
    name,
    reporter,
    onUnhandledError,
  };
  return openRemoteStore(links, settings, { timeoutMs, signal } as CallOptions);
}

function basesOf(urls: unknown, problems: ConfigProblem[]): string[] {
  const list: unknown[] = Array.isArray(urls) ? urls : [urls];
  if (list.length === 0) problems.push({ option: "urls", value: urls, allowed: "one or more URLs" });
  return list.flatMap((value) => {
    const url = urlOf(value);
    if (
      url !== null &&
      /^https?:$/.test(url.protocol) &&
      url.search + url.hash + url.username + url.password === "" &&
      !/,\s*https?:/.test(String(value))
    )
      return (url.origin + url.pathname).replace(/\/+$/, "");
    const allowed = "a URL such as http://host:8101/store, without a query or a password, or an array of such URLs";
    const mayHaveSecret = /[@?#]/.test(typeof value === "string" ? value : (url?.href ?? ""));
    problems.push({ option: "urls", value: mayHaveSecret ? "(hidden)" : value, allowed });
    return [];
  });
}

function urlOf(value: unknown): URL | null {
  try {
    return typeof value === "string" || value instanceof URL ? new URL(value, pageUrl()) : null;
  } catch {
    return null;
  }
}
