import { unlessAborted } from "../../base/waits.js";
import { count, duration } from "../../events/words.js";
import {
  exitText,
  leaderOf,
  type LocalCluster,
  metricsOf,
  type NodePlan,
  poll,
  stateOf,
  type StateReport,
  untilReady,
} from "../cluster.js";
import { fromEvent, takeUntil } from "rxjs";
import { tailEvents } from "../event-tail.js";
import type { HttpClient } from "../http-client.js";
import type { Terminal } from "../terminal.js";
import { Changes } from "./changes.js";
import { GapTracker, SnapshotWatch } from "./events.js";
import {
  Acknowledgements,
  type Failover,
  httpTarget,
  type Target,
  verifyAll,
  writeAll,
  type WriteReport,
} from "./writes.js";

interface CheckParts {
  readonly keys: number;
  readonly cluster: LocalCluster;
  /** The node that replaces a member of the cluster. */
  readonly joiner: NodePlan;
  readonly client: HttpClient;
  readonly terminal: Terminal;
  /** Aborted at the overall deadline, by Ctrl-C, and when the check has ended. */
  readonly signal: AbortSignal;
  readonly now: () => number;
}

const CLIENTS = 48;
/** Few, because the check later reads each of these writes from every node. */
const CLIENTS_DURING_CHANGES = 4;
const READERS_PER_NODE = 32;

/** The steps of `--check`, in order. Each step prints its result. The first step that fails throws an error. */
export class Check {
  /** The current members. */
  #members: readonly NodePlan[];
  /** The event trackers by node, including removed members. */
  readonly #trackers = new Map<string, GapTracker>();
  readonly #snapshots = new SnapshotWatch();

  constructor(private readonly parts: CheckParts) {
    this.#members = parts.cluster.members;
  }

  /** @throws {Error} with the reason if a check fails. */
  async run(): Promise<void> {
    await this.#start();
    const written = await this.#writeThroughFailover();
    const writtenDuring = await this.#changeWhileWriting(written.revisions.length);
    await this.#verify({ revisions: [...written.revisions, ...writtenDuring.revisions] });
    await this.#compareStates();
    await this.#drainEvents();
  }

  /** Stops every process. Checks that each exits with 0, and that its events end with `NodeStopped`. */
  async stopInOrder(deadlineMs: number): Promise<void> {
    const { cluster, signal } = this.parts;
    const exits = await cluster.stop(deadlineMs);
    for (const { id, wasKilled, ...exit } of exits) {
      if (wasKilled) throw new Error(`node ${id} did not stop within ${deadlineMs} ms`);
      if (exit.code !== 0) throw new Error(`node ${id} ${exitText(exit)} at the end`);
    }
    const seesEnds = async (): Promise<true | null> =>
      [...this.#trackers.values()].every(({ latest }) => latest?.lastType === "NodeStopped") ? true : null;
    await poll(
      seesEnds,
      AbortSignal.any([signal, AbortSignal.timeout(5000)]),
      "each event stream to end with NodeStopped",
    );
    this.#reportEvents();
  }

  async #start(): Promise<void> {
    const { cluster, client, signal, now } = this.parts;
    const startedAt = now();
    await cluster.start();
    for (const member of cluster.members) this.#follow(member);
    await Promise.all(cluster.members.map((member) => untilReady(client, member, signal)));
    const leader = await poll(() => leaderOf(client, cluster.members), signal, "a leader");
    this.#say(
      "processes",
      cluster.members.map(({ id, url }) => `${id} ${url}`).join("  ") +
        `  pids ${cluster.running.map(({ pid }) => pid).join(", ")}`,
    );
    this.#say(
      "leader",
      `${leader.member.id} leads term ${leader.term}; all nodes ready ${duration(now() - startedAt)} after the start`,
    );
  }

  /** Writes all keys. After half of them, kills the leader and starts it again. */
  async #writeThroughFailover(): Promise<WriteReport> {
    const { cluster, client, keys, signal, now, terminal } = this.parts;
    const targets = cluster.members.map((member) => httpTarget(client, member));
    const acknowledgements = new Acknowledgements(now);
    const startedAt = now();
    let hasFailedOver = false;
    const writing = writeAll(targets, {
      // A few keys can all be written before the kill, and the failover ends only with a later write.
      isEnough: (begun) => begun >= keys && hasFailedOver,
      clients: CLIENTS,
      signal,
      now,
      onAcknowledged: (done, sentAtMs) => {
        if (done % 100 === 0) terminal.progress(`writing ${count(done)} of ${count(keys)}`);
        acknowledgements.note(done, sentAtMs);
      },
    });
    const failover = this.#failOver(acknowledgements, () => (hasFailedOver = true));
    const [written, { killed, killedTerm, writesBefore, failoverMs }] = await Promise.all([writing, failover]);
    const elapsedMs = now() - startedAt;
    const total = written.revisions.length;
    this.#say(
      "writes",
      `${count(total)} acknowledged in ${duration(elapsedMs)} (${count(Math.round((total / elapsedMs) * 1000))} a second) through all nodes; ${written.retries.text}`,
    );
    this.#say(
      "kills",
      `1: ${killed.id}, leader of term ${killedTerm}, with SIGKILL after ${count(writesBefore)} writes`,
    );
    this.#say("failover", `${Math.round(failoverMs)} ms from the kill to the next acknowledged write`);
    const leader = await poll(() => leaderOf(client, cluster.members), signal, "a leader");
    await untilReady(client, killed, signal);
    this.#say("restart", `${killed.id} is back and ready; ${leader.member.id} leads term ${leader.term}`);
    return written;
  }

  async #failOver(acknowledgements: Acknowledgements, onFailedOver: () => void): Promise<Failover> {
    const { cluster, client, keys, signal, now } = this.parts;
    await unlessAborted(acknowledgements.reached(Math.floor(keys / 2)), signal);
    const { member, term } = await poll(() => leaderOf(client, cluster.members), signal, "a leader to kill");
    const writesBefore = acknowledgements.count;
    const process = cluster.processOf(member.id);
    const killedAt = now();
    process.kill();
    const acknowledgedAt = await unlessAborted(acknowledgements.sentAfter(killedAt), signal);
    onFailedOver();
    await process.exited;
    await cluster.startMember(member);
    return { killed: member, killedTerm: term, writesBefore, failoverMs: acknowledgedAt - killedAt };
  }

  /** Transfers leadership and replaces a node, while a few clients write through all nodes. */
  async #changeWhileWriting(first: number): Promise<WriteReport> {
    const { cluster, client, signal, now, joiner, terminal } = this.parts;
    const targets: Target[] = this.#members.map((member) => httpTarget(client, member));
    let isDone = false;
    const writing = writeAll(targets, {
      first,
      isEnough: () => isDone,
      clients: CLIENTS_DURING_CHANGES,
      signal,
      now,
      onAcknowledged: (done) => {
        if (done % 100 === 0) terminal.progress(`changing members, ${count(done)} more writes`);
      },
    });
    const changing = this.#change(
      new Changes({
        cluster,
        client,
        signal,
        now,
        onJoined: (member) => {
          this.#follow(member);
          targets.push(httpTarget(client, member));
        },
        onRemoved: ({ id }) => {
          const place = targets.findIndex((target) => target.id === id);
          targets.splice(place, 1);
        },
      }),
      joiner,
    ).finally(() => (isDone = true));
    const [written] = await Promise.all([writing, changing]);
    this.#say("meanwhile", `${count(written.revisions.length)} more writes acknowledged; ${written.retries.text}`);
    return written;
  }

  async #change(changes: Changes, joiner: NodePlan): Promise<void> {
    const { from, to, ms, attempts } = await changes.transfer(this.#members);
    this.#say(
      "transfer",
      `leadership moved from ${from} to ${to} in ${ms} ms${attempts === 1 ? "" : ` (attempt ${attempts})`}`,
    );
    const done = await changes.replace(this.#members, joiner);
    this.#members = [...this.#members.filter(({ id }) => id !== done.removed.id), joiner];
    const installed = await poll(
      async () => this.#snapshots.installed.get(joiner.id) ?? null,
      this.parts.signal,
      `the event of ${joiner.id}'s snapshot`,
    );
    this.#say(
      "snapshots",
      `${this.#snapshots.saved} taken; sent ${this.#snapshots.sent.join(", ")}; ${joiner.id} began empty and was restored through index ${count(installed)} (the log was compacted through ${count(done.compactedThrough)})`,
    );
    this.#say(
      "members",
      `${joiner.id} added, a voter after ${Math.round(done.promotedMs)} ms; ${done.removed.id} removed in ${Math.round(done.removedMs)} ms and stopped; voters ${done.voters.join(" ")}`,
    );
  }

  async #verify(written: Pick<WriteReport, "revisions">): Promise<void> {
    const { client, signal, now, terminal } = this.parts;
    const startedAt = now();
    const total = written.revisions.length * this.#members.length;
    const targets = this.#members.map((member) => httpTarget(client, member));
    const onRead = (done: number): void => {
      if (done % 500 === 0) terminal.progress(`reading ${count(done)} of ${count(total)}`);
    };
    const { reads, retries, violations } = await verifyAll(targets, written, {
      clients: READERS_PER_NODE,
      signal,
      onRead,
    });
    if (violations.length > 0)
      throw listError(`${count(violations.length)} acknowledged writes were not read back`, violations);
    const elapsedMs = now() - startedAt;
    this.#say(
      "reads",
      `${count(reads)} linearizable in ${duration(elapsedMs)} (${count(Math.round((reads / elapsedMs) * 1000))} a second), ${retries.text}; every acknowledged write is on each node`,
    );
  }

  async #compareStates(): Promise<void> {
    const { client, signal } = this.parts;
    const members = this.#members;
    const settled = async (): Promise<readonly StateReport[] | null> => {
      const states = await Promise.all(members.map((member) => stateOf(client, member).catch(() => null)));
      const known = states.filter((state) => state !== null);
      return known.length === states.length && known.every(({ index }) => index === known[0]?.index) ? known : null;
    };
    const states = await poll(settled, signal, "all nodes to have applied the same log");
    const [first] = states;
    if (!states.every(({ sha256 }) => sha256 === first?.sha256))
      throw new Error(
        `the nodes' states differ: ${states.map((state, i) => `${members[i]?.id ?? "?"} ${state.sha256}`).join(", ")}`,
      );
    this.#say(
      "states",
      `equal on all nodes: ${count(first?.keys ?? 0)} keys, index ${count(first?.index ?? 0)}, sha256 ${first?.sha256.slice(0, 16) ?? ""}…`,
    );
  }

  /** Waits until each stream has delivered all events that its node has published. */
  async #drainEvents(): Promise<void> {
    const { client, signal } = this.parts;
    for (const member of this.#members) {
      const { seq, runId } = await metricsOf(client, member);
      const isThere = async (): Promise<true | null> => {
        const latest = this.#trackers.get(member.id)?.latest;
        return latest?.runId === runId && latest.last >= seq ? true : null;
      };
      await poll(
        isThere,
        signal,
        `event ${seq} of node ${member.id} to arrive (${this.#trackers.get(member.id)?.latest?.last ?? 0} did)`,
      );
    }
  }

  #reportEvents(): void {
    const trackers = [...this.#trackers.values()];
    const problems = trackers.flatMap((tracker) => tracker.problems);
    const received = trackers.reduce((sum, tracker) => sum + tracker.received, 0);
    const runs = trackers.flatMap((tracker) => tracker.runs);
    this.#say(
      "events",
      `${count(received)} received in ${runs.length} runs of ${trackers.length} nodes; gaps: ${problems.length}`,
    );
    if (problems.length > 0) throw listError("the event streams have gaps", problems);
  }

  #follow(member: NodePlan): void {
    const tracker = new GapTracker(member.id);
    this.#trackers.set(member.id, tracker);
    const items = tailEvents(member.url, "since=start").pipe(takeUntil(fromEvent(this.parts.signal, "abort")));
    items.subscribe((item) => {
      tracker.accept(item);
      this.#snapshots.accept(item);
    });
  }

  #say(what: string, text: string): void {
    const { terminal } = this.parts;
    terminal.progress("");
    terminal.line(`  ${terminal.style("bold", what.padEnd(9))}  ${text}`);
  }
}

/** Shows the first ten findings. */
function listError(headline: string, findings: readonly string[]): Error {
  return new Error([`${headline}:`, ...findings.slice(0, 10)].join("\n  "));
}
