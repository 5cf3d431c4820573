import { filter, firstValueFrom, fromEvent, map, merge, type Observable, of, share, Subscription } from "rxjs";
import { AccessError, RaftError } from "../base/errors.js";
import { judge } from "../base/retry-rules.js";
import { printable } from "../base/printable.js";
import { TTL_MS } from "../store/coordination/claim.js";
import { claimantText } from "../events/words.js";
import { isName, MAX_NAME } from "../store/coordination/fields.js";
import { type Lock, TRUSTED_SHARE } from "../store/coordination/lock.js";
import type { ApplicationOverview, Excerpt, LockOverview } from "../store/coordination/overview.js";
import { STORE_PATH } from "./kv-service/lock-service.js";
import type { Store } from "../store/interface.js";
import { type ClientCommand, type ClientContext, print, table } from "./client-command.js";
import { accessError, type ClusterClient, jsonOf } from "./cluster-client.js";
import { exitCodeOf, ProcessGroup } from "./process-group.js";
import { connectTo } from "./store-client.js";
import { CliError, EXIT, shortMessageOf, unlessInterrupted } from "./terminal.js";

/** The exit codes of `rxraft lock` besides `EXIT`. Commands rarely use 75 and 76, and shells use 126 and 127 alike. */
const LOCK_EXIT = Object.freeze({ busy: 75, lost: 76, notRunnable: 126, notFound: 127 });

const STOP_SIGNALS: readonly NodeJS.Signals[] = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"];
const OTHER_SIGNALS: readonly NodeJS.Signals[] = ["SIGUSR1", "SIGUSR2", "SIGWINCH"];

/** The command has half of the time between the loss of the lock and the earliest moment at which it passes on. */
const GRACE_SHARE = (1 - TRUSTED_SHARE) / 2;

export const lockCommand: ClientCommand = {
  name: "lock",
  arguments: "<name> <command...>",
  summary: "Wait for a lock, run a command while holding it, and release it. If the lock is lost, stop the command.",
  options: ["ttl", "waitS", "noWait"],
  details: `
The command runs without a shell. Its environment has RXRAFT_LOCK_NAME and RXRAFT_FENCING_TOKEN.
It gets the signals of rxraft, SIGHUP even under nohup. To outlive a logout, use setsid rxraft lock ….
Once it has run, the exit code is the command's, or 76 if the lock was lost. Otherwise it is 75 if the
lock was not free in time, 126 if the command can't be run, 127 if it was not found, or one of these:`,
  examples: [
    ["rxraft lock migration -- ./migrate --all", "one at a time, in the order of arrival"],
    ["rxraft lock backup --no-wait -- ./backup", "exit code 75 if somebody holds the lock"],
    ["rxraft lock deploy --wait-s 300 --ttl 30 -- make deploy", ""],
  ],
  run: async (context) => {
    checkUsage(context);
    const lifetime = new Subscription();
    const signals = signalsOf([...STOP_SIGNALS, ...OTHER_SIGNALS]);
    const interrupt = new AbortController();
    lifetime.add(signals.pipe(filter((each) => STOP_SIGNALS.includes(each))).subscribe((s) => interrupt.abort(s)));
    const interrupted = (): number => exitCodeOf(interrupt.signal.reason as NodeJS.Signals);
    let store: Store<unknown, never> | null = null;
    try {
      store = await unlessInterrupted(connectTo(context.cluster, interrupt.signal), interrupt.signal, () => null);
      const lock = store && (await take(store, context, interrupt.signal));
      if (lock === null) return interrupted();
      // Ctrl-Z would stop the renewals, but not the command.
      lifetime.add(signalsOf(["SIGTSTP"]).subscribe(() => context.notes.line("rxraft: can't pause under a lock")));
      return await runUnder(lock, context, signals, interrupt.signal);
    } catch (error) {
      if (interrupt.signal.aborted && error === interrupt.signal.reason) return interrupted();
      throw error instanceof RaftError ? cliErrorOf(error) : error;
    } finally {
      await store?.stop(); // releases the lock, or leaves the queue
      lifetime.unsubscribe();
    }
  },
};

export const locksCommand: ClientCommand = {
  name: "locks",
  summary: "List the locks, with their holders and queues.",
  examples: [["rxraft locks", ""]],
  run: async (context) => {
    const { cluster, terminal, notes } = context;
    const { items: locks, total } = await locksAt(cluster);
    if (total > locks.length)
      notes.line(`An opsHandler lists ${locks.length} of the ${total} locks; the URL of a storeHandler lists all.`);
    print(context, { locks }, () =>
      locks.length === 0
        ? "nobody holds a lock"
        : table(["lock", "holder", "token", "ttl", "waiting"], locks.map(rowOf), terminal.style),
    );
    return EXIT.ok;
  },
};

/** The endpoint may be `rxraft serve`, a `storeHandler` or an `opsHandler`. */
async function locksAt(cluster: ClusterClient): Promise<Excerpt<LockOverview>> {
  for (const path of [`${STORE_PATH}/locks`, "/locks"]) {
    const reply = await cluster.anyNode("GET", path);
    if (reply.status === 404) continue;
    const { locks } = jsonOf(reply) as { readonly locks: readonly LockOverview[] };
    return { items: locks, total: locks.length };
  }
  const reply = await cluster.anyNode("GET", "/application.json");
  if (reply.status === 404) throw new CliError("the endpoint lists no locks; check the path in --endpoint");
  const { application } = jsonOf(reply) as { readonly application: ApplicationOverview | null };
  if (application !== null) return application.locks;
  throw new CliError("the node has no locks, because its state machine is neither a store nor made by withSessions");
}

function checkUsage({ args: [name, file], flags }: ClientContext): void {
  if (!isName(name)) throw new CliError(`the name of a lock must have 1 to ${MAX_NAME} characters`, EXIT.usage);
  if (file === "") throw new CliError("the command is empty; write it after --", EXIT.usage);
  if (flags.noWait === true && flags.waitS !== undefined)
    throw new CliError("--no-wait and --wait-s exclude each other", EXIT.usage);
}

/** While somebody subscribes, these signals don't end the process. */
function signalsOf(names: readonly NodeJS.Signals[]): Observable<NodeJS.Signals> {
  return merge(...names.map((name) => fromEvent(process, name).pipe(map(() => name)))).pipe(share());
}

/** Tries first, so that a cluster that can't answer is told from a lock that stays taken. */
async function take(store: Store<unknown, never>, context: ClientContext, signal: AbortSignal): Promise<Lock> {
  const { args, flags, notes } = context;
  const [name = ""] = args;
  const options = { ttlMs: ttlMsOf(context), signal };
  const free = await store.tryLock(name, options);
  if (free !== null) return free;
  if (flags.noWait === true || flags.waitS === 0)
    throw new CliError(`${quoted(name)} is taken; \`rxraft locks\` shows its holder`, LOCK_EXIT.busy);
  notes.progress(`waiting for ${quoted(name)}`);
  try {
    return await store.lock(name, { ...options, timeoutMs: 1000 * (flags.waitS ?? Infinity) });
  } catch (error) {
    throw judge(error) === "again" ? new CliError(printable(shortMessageOf(error)), LOCK_EXIT.busy) : error;
  } finally {
    notes.progress("");
  }
}

/** Resolves with the exit code, once the command has ended. */
async function runUnder(
  lock: Lock,
  context: ClientContext,
  signals: Observable<NodeJS.Signals>,
  interrupt: AbortSignal,
): Promise<number> {
  const ttlMs = ttlMsOf(context);
  const group = await start(context.args.slice(1), lock, Math.floor(GRACE_SHARE * ttlMs));
  const forwarding = signals.subscribe((signal) => group.signal(signal));
  const ended = group.exited.then(async (code) => {
    // A shell dies of a signal at once, while its children may still be cleaning up.
    if (interrupt.aborted) await group.killAt(AbortSignal.timeout(ttlMs));
    return code;
  });
  try {
    const lost = lock.signal.aborted ? of(null) : fromEvent(lock.signal, "abort").pipe(map(() => null));
    const code = await firstValueFrom(merge(ended, lost));
    if (code !== null && lock.held) return code;
    await group.end();
    await ended;
    const outcome = code === null ? "the command was stopped" : `the command has ended with exit code ${code}`;
    throw new CliError(`${printable(shortMessageOf(lock.signal.reason))}; ${outcome}`, LOCK_EXIT.lost);
  } finally {
    forwarding.unsubscribe();
    group.dismiss();
  }
}

async function start(command: readonly string[], lock: Lock, graceMs: number): Promise<ProcessGroup> {
  const env = { ...process.env, RXRAFT_LOCK_NAME: lock.name, RXRAFT_FENCING_TOKEN: String(lock.fencingToken) };
  try {
    return await ProcessGroup.start(command, env, graceMs);
  } catch (error) {
    throw startError(command[0] ?? "", error, process.platform);
  }
}

/** Windows runs `.cmd` and `.bat` files only in a shell: Node.js finds none by its bare name, and refuses the full one. */
export function startError(file: string, error: unknown, platform: NodeJS.Platform): CliError {
  const { code } = error as NodeJS.ErrnoException;
  const exitCode = code === "ENOENT" ? LOCK_EXIT.notFound : LOCK_EXIT.notRunnable;
  if (platform === "win32" && (code === "ENOENT" || code === "EINVAL")) {
    const advice = `a .cmd or .bat file, such as npm, needs a shell: write -- cmd /c ${printable(file)} …`;
    return new CliError(`there is no program ${quoted(file)} that runs by itself; ${advice}`, exitCode);
  }
  if (code !== "ENOENT")
    return new CliError(`can't run ${quoted(file)}: ${printable(shortMessageOf(error))}`, exitCode);
  return new CliError(`there is no command ${quoted(file)}; for a line of shell, write -- sh -c '…'`, exitCode);
}

function ttlMsOf({ flags: { ttl } }: ClientContext): number {
  return ttl === undefined ? TTL_MS.default : 1000 * ttl;
}

function cliErrorOf(error: RaftError): CliError {
  const text = printable(error.message);
  if (error instanceof AccessError) return accessError(error.reason === "forbidden" ? 403 : 401, text);
  return new CliError(text, judge(error) === "again" ? EXIT.unavailable : EXIT.failed);
}

function rowOf({ name, holder, queue, queueLength }: LockOverview): string[] {
  const more = queueLength > queue.length ? [`and ${queueLength - queue.length} more`] : [];
  const waiting = [...queue.map(({ owner, user }) => claimantText(owner, user)), ...more].join(", ");
  return [name, claimantText(holder.owner, holder.user), String(holder.token), `${holder.ttlMs / 1000} s`, waiting];
}

function quoted(text: string): string {
  return printable(JSON.stringify(text));
}
