import { Downtime } from "../../../../lib/events/problems/downtime.js";
import { joinProblems } from "../../../../lib/events/problems/join.js";
import { type Problem, ProposalIndeterminateError, TimeoutError } from "../../../../lib/index.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import { FAULTS, faultsOf, type LastingFault } from "./lasting-faults.js";
import { Condition, type Host, IDS, type Kind, KINDS, type Run, Service } from "./service.js";

interface DrawnFault {
  readonly name: LastingFault;
  readonly victims: readonly string[];
  readonly size: number;
  /** In seconds. Without `off`, the fault is constant. */
  readonly on: number;
  readonly off: number;
  /** The second of the phase at which it begins. */
  readonly from: number;
}

export interface Plan {
  readonly seed: number;
  readonly kind: Kind;
  /** Each member begins a write and a read this often. */
  readonly callSeconds: number;
  readonly faults: readonly DrawnFault[];
}

export function drawPlan(seed: number): Plan {
  const dice = new Dice(seed, "plan");
  const kind = dice.pick(KINDS);
  const faults = Array.from({ length: dice.whole(1, 2) }, () => ({
    name: dice.pick(faultsOf(kind)),
    victims: dice.shuffled(IDS).slice(0, dice.whole(1, 3)),
    size: dice.between([0.01, 1]),
    on: dice.whole(4, 90),
    off: dice.chance(0.6) ? 0 : dice.whole(1, 20),
    from: 0,
  }));
  const shapes = new Dice(seed, "shapes");
  return { seed, kind, callSeconds: dice.whole(2, 8), faults: faults.map((each, at) => shaped(each, at, shapes)) };
}

/** Some faults return every one to four minutes, and some let a few calls through. A second one may come later. */
function shaped(fault: DrawnFault, at: number, dice: Dice): DrawnFault {
  const from = at > 0 && dice.chance(0.5) ? dice.whole(30, 120) : 0;
  const [on, period] = [dice.whole(3, 45), dice.whole(60, 240)];
  if (dice.chance(0.2)) return { ...fault, from, on, off: period - on };
  if (dice.chance(0.1)) return { ...fault, from, name: "most requests lost", off: 0 };
  return { ...fault, from };
}

/** In seconds. Each fault has at least six rounds. */
function phasesOf({ faults }: Plan) {
  const ends = faults.map(({ from, on, off }) => from + Math.max(300, off > 20 ? 6 * (on + off) : 0));
  return { calm: 30, faults: Math.max(300, ...ends), recovery: 300, rest: 300 };
}

/** The first and the last second of failures without a success between them. */
export interface Streak {
  readonly first: number;
  last: number;
}

/** The calls of one kind on one member. The streaks go on growing after the sample is taken. */
interface Calls {
  readonly member: string;
  readonly failures: Streak | null;
  /** Only timeouts of one run, which has answered the watch throughout. */
  readonly timeouts: Streak | null;
  /** The calls so far. One that is due while the member doesn't answer has failed. */
  readonly failed: number;
  readonly succeeded: number;
}

/** What is seen in one second. */
export interface Sample {
  readonly second: number;
  readonly phase: keyof ReturnType<typeof phasesOf>;
  readonly problems: readonly Problem[];
  readonly writes: readonly Calls[];
  readonly reads: readonly Calls[];
  /** The seconds since a member was last down or silent. */
  readonly sinceAbsence: number;
}

/** Makes one kind of call on one member. */
class Caller {
  private failures: Streak | null = null;
  private timeouts: Streak | null = null;
  private second = 0;
  private readonly counts = { failed: 0, succeeded: 0 };

  constructor(
    private readonly host: Host,
    private readonly call: (run: Run) => Promise<unknown>,
  ) {}

  tick(second: number, isDue: boolean): Calls {
    const { run, isAnswering, id: member } = this.host;
    this.second = second;
    const extend = (streak: Streak | null) => Object.assign(streak ?? { first: this.second }, { last: this.second });
    const fail = (error: unknown): void => {
      this.failures = extend(this.failures);
      this.timeouts = isTimeout(error) && run === this.host.run ? extend(this.timeouts) : null;
    };
    const succeed = (): void => void (this.failures = this.timeouts = null);
    const count = (call: Promise<unknown>) => {
      call.then(succeed, fail);
      call.then(
        () => (this.counts.succeeded += 1),
        () => (this.counts.failed += 1),
      );
    };
    if (run === null || !isAnswering) {
      fail(null);
      this.counts.failed += Number(isDue);
    } else if (isDue) run.application.yield(() => count(this.call(run)));
    return { member, failures: this.failures, timeouts: this.timeouts, ...this.counts };
  }
}

function isTimeout(error: unknown): boolean {
  return error instanceof ProposalIndeterminateError ? error.reason === "timeout" : error instanceof TimeoutError;
}

/** Runs the plan, and samples the joined list once a second, as a watch would see it. */
export function samplesOf(plan: Plan, emptyDirectory: () => string): Promise<Sample[]> {
  const service = new Service(plan.kind, plan.seed, emptyDirectory);
  const { hosts } = service;
  const dice = new Dice(plan.seed, "faults");
  const writers = hosts.map((host) => new Caller(host, (run) => run.write()));
  const readers = hosts.map((host) => new Caller(host, (run) => run.read()));
  const downtime = new Downtime();
  let absentAt = -Infinity;
  const samples: Sample[] = [];

  function conditionOf(host: Host, second: number): Condition {
    const condition = new Condition();
    for (const { name, victims, size, on, off, from } of plan.faults)
      if (victims.includes(host.id) && second >= from && (second - from) % (on + off) < on)
        FAULTS[name](condition, { size, host, dice, second });
    return condition;
  }

  function sample(phase: Sample["phase"]): Sample {
    const second = samples.length;
    const tick = (caller: Caller) => caller.tick(second, second % plan.callSeconds === 0);
    const answers = hosts.flatMap(({ run, isAnswering }) => (isAnswering && run ? [run.node.metrics.value] : []));
    const silent = hosts.flatMap(({ id, isAnswering }) => (isAnswering ? [] : [id]));
    if (silent.length > 0) absentAt = second;
    const sinceAbsence = second - absentAt;
    const problems = joinProblems(answers, silent, {
      members: IDS,
      down: downtime.update(answers, silent, 1_000 * second),
    });
    return { second, phase, problems, writes: writers.map(tick), reads: readers.map(tick), sinceAbsence };
  }

  async function run(): Promise<Sample[]> {
    await service.sleep(20_000);
    for (const phase of ["calm", "faults", "recovery", "rest"] as const)
      for (let second = 0; second < phasesOf(plan)[phase]; second += 1) {
        const now = (host: Host) => (phase === "faults" ? conditionOf(host, second) : new Condition());
        service.enforce(new Map(hosts.map((host) => [host.id, now(host)])));
        await service.sleep(1_000);
        samples.push(sample(phase));
      }
    return samples;
  }
  return service.drive(run());
}
