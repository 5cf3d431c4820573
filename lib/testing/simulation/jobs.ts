import { finalize, NEVER } from "rxjs";
import { FatalError, JobError, ProposalIndeterminateError } from "../../base/errors.js";
import type { Term } from "../../core/entry.js";
import { onSchedule, type ScheduleNode, type SlotContext } from "../../store/jobs/on-schedule.js";
import type { Job } from "../../store/jobs/job-runner.js";
import { whileLeader } from "../../store/jobs/while-leader.js";
import { must } from "../invariants.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import { isRefusal } from "./clients.js";
import { Dice } from "./plan.js";
import { isOneOf, type ServerRun } from "./run.js";

/** Each slot is due on all of these schedules at once, so that one job can delay the start of the others. */
const SCHEDULES = ["first", "second", "third"];

/**
 * Every simulated node runs a job that only notes when it runs. If `plan.hasSchedules` is set, the nodes also run
 * schedules. This class checks the promises of both.
 */
export class Jobs {
  /** Every attempt at a slot that has started, on any node. */
  readonly #attempts = new Set<string>();
  readonly #schedules = new Map<ServerRun, Job[]>();
  readonly #dice: Dice;

  constructor(private readonly cluster: SimulatedCluster) {
    this.#dice = new Dice(cluster.seed, "jobs");
  }

  /** Call this before the node of `run` starts. */
  register(run: ServerRun): void {
    const { cluster } = this;
    whileLeader(run.node, ({ term }) => {
      this.#checkStart(run, term, "its job");
      this.#checkAlone(run, term);
      run.job = { term, startedAt: cluster.clock.now() };
      return NEVER.pipe(finalize(() => (run.job = null)));
    }).subscribe({ error: () => undefined }); // `SimulatedServer` handles the error of a failed node
    if (cluster.plan.hasSchedules !== true || cluster.faults.isOver) return;
    this.#schedules.set(
      run,
      SCHEDULES.map((name) => this.#schedule(run, name)),
    );
  }

  /** Stops the schedules, because they would keep the cluster from becoming quiet. */
  end(): void {
    for (const [run, jobs] of this.#schedules) run.inApplication(() => jobs.forEach((job) => void job.stop()));
  }

  /** Call this when a process starts a scheduled job. Returns a description of the attempt. */
  noteAttempt(process: string, name: string, slot: Date, attempt: number): string {
    const { cluster } = this;
    const key = `attempt ${attempt} at the slot ${slot.toISOString()} of the ${name} schedule`;
    cluster.note(`${process} starts ${key}`);
    cluster.guard(() => must(!this.#attempts.has(key), "an attempt starts once", () => `${process} repeats ${key}`));
    this.#attempts.add(key);
    return key;
  }

  #schedule(run: ServerRun, name: string): Job {
    const { cluster } = this;
    const job = ({ slot, attempt, term }: SlotContext): void => {
      const key = this.noteAttempt(run.id, name, slot, attempt);
      cluster.count("calls", "scheduled job");
      this.#checkStart(run, term, key);
      if (!cluster.faults.isOver && this.#dice.chance(0.15)) run.block(this.#dice.between([10, 1500]));
    };
    // Clocks differ, nodes stop, and disks stall. The schedule reports each of these.
    const onError = (error: unknown): void => {
      if (!isRefusal(error) && !isOneOf(error, [JobError, FatalError, ProposalIndeterminateError])) cluster.fail(error);
    };
    const options = { name, onError, clock: run.clock, handoverMs: 200, retryDelayMs: 50 };
    return onSchedule(run.node as ScheduleNode, "* * * * * *", job, options);
  }

  /**
   * The check waits until the simulation has reached the time that a busy thread's own clock shows already.
   *
   * Unlike a real thread, that thread reads the lease as it was before its work. A deadline still tells it the truth. But a
   * sole voter's lease has none, and may end during the work. So such a start is checked at the time of that reading.
   */
  #checkStart(run: ServerRun, term: Term, what: string): void {
    const { cluster } = this;
    const check = (): void => {
      const { id, term: newest } = cluster.newestLeader;
      if (!cluster.plan.areLeasesSafe || run.wasJustPaused || id === run.server.id) return;
      must(
        newest <= term,
        "a job starts only while the lease is valid",
        () => `${run.id} starts ${what} in term ${term}, but ${id} is established in term ${newest}`,
      );
    };
    const busyMs = run.thread?.busyMs ?? 0;
    if (busyMs === 0 || cluster.invariants.hasEndlessLease(run.server.id, term)) cluster.guard(check);
    else run.process.schedule(busyMs, () => cluster.guard(check));
  }

  /** A thread that is blocked or paused can't end its job. Fencing tokens are there for that. */
  #checkAlone(run: ServerRun, term: Term): void {
    const { cluster } = this;
    if (!cluster.plan.areLeasesSafe) return;
    for (const other of cluster.servers.flatMap((server) => server.run ?? []))
      cluster.guard(() =>
        must(
          other.job === null || other.job.term >= term || other.wasJustPaused || other.thread?.isFree === false,
          "jobs exclude each other",
          () =>
            `${run.id} starts its job in term ${term}, while ${other.id} still runs its job of term ${other.job?.term ?? 0}`,
        ),
      );
  }
}
