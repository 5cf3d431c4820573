/** One cell of the table: the life of member a, which has the misbehaving part, beside b and c. */
import { msgpackCodec, onDisk, openSession, type StateMachine, withSessions } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { catchWarnings } from "../../support/warnings.js";
import { DiskTally, inChunks, jsonCommands, STATE_BYTES, Tally } from "./parts.js";
import { inOneBuffer, NEVER, type Method, type Part, type Row, type Stage, STAGES, type Tools } from "./row.js";
import { type AnyNode, type Id, IDS, type Way, type World } from "./ways.js";

/** What a user would have learned. */
export interface Report {
  /** Errors of calls and nodes, process warnings, and the problems that were listed. */
  readonly told: readonly string[];
  readonly wrongStates: readonly string[];
  /** The stage in which a call has failed or hung; null if the life has come to its end. */
  readonly cutShortAt: Stage | null;
}

/** Starts and stops raise these for good reasons. */
const ORDINARY_PROBLEMS = ["noCluster", "leaderUnknown", "memberUnreachable"];

export async function live(row: Row, way: Way): Promise<Report> {
  using warnings = catchWarnings(/^RXRAFT_/);
  using world = await way.world();
  const life = new Life(row, way, world);
  const story = life.story();
  let isOver = false;
  const told = story.then(
    () => (isOver = true),
    (error: unknown) => life.told.add(textOf(error)),
  );
  const awaited = row.outcome !== "right" && "told" in row.outcome ? row.outcome.told : null;
  const isTold = () => awaited !== null && [...life.told, ...warnings].some((text) => awaited.test(text));
  await world.run(told, isTold);
  if (awaited !== null && !isTold()) await world.run(NEVER, isTold);
  const report = {
    told: [...life.told, ...warnings],
    wrongStates: life.wrongStates,
    cutShortAt: isOver ? null : life.stage,
  };
  await world.end(life.end().then(() => told));
  return report;
}

/** Replaces the row's method. Before the row's stage, calls go to the proper method. */
export function misbehave(row: Row, part: object, tools: Omit<Tools, "proper" | "part">, isDue = () => true): void {
  const members = part as Record<string, unknown>;
  const old = members[row.method];
  const proper = (...values: unknown[]) =>
    (typeof old === "function" ? Reflect.apply(old, part, values) : old) as never;
  const changed = row.misbehaviour({ ...tools, proper, part: part as Tally });
  members[row.method] =
    typeof changed === "function"
      ? (...values: never[]): unknown => (isDue() ? (changed as Method) : proper)(...values)
      : changed;
}

class Life {
  readonly told = new Set<string>();
  readonly wrongStates: string[] = [];
  stage: Stage = "first start";
  private hasEnded = false;
  private readonly nodes = new Map<Id, AnyNode>();
  /** A program that opens its node again may keep its machine. */
  private readonly machines: Map<Id, Tally | DiskTally>;
  private readonly expected = new Array<number>(STATE_BYTES).fill(0);
  private written = 0;

  constructor(
    private readonly row: Row,
    private readonly way: Way,
    private readonly world: World,
  ) {
    this.machines = new Map(IDS.map((id) => [id, row.part === "onDisk" ? new DiskTally() : new Tally()]));
    for (const [id, machine] of this.machines) {
      this.adapt(id, row.part === "onDisk" ? "onDisk" : "stateMachine", machine);
      // A machine may do this, whatever its storage keeps.
      if (row.part === "storage") machine.snapshot = () => inOneBuffer(inChunks(machine.counts.slice()));
    }
  }

  async story(): Promise<void> {
    await Promise.all(IDS.map((id) => this.open(id)));
    await this.lead("a");

    this.stage = "work";
    await this.write("a", 1);
    await this.check("a");
    await this.whileWriting("a", () => this.node("a").takeSnapshot());
    await this.write("a", 5);
    if (this.way.hasSessions) await this.writeInSession();
    await this.check("a");

    await this.lead("b");
    this.stage = "restart";
    for (let round = 0; round < 2; round += 1) {
      await this.write("b", 20);
      await this.world.sleep(10);
      await this.node("a").stop();
      await this.open("a");
      await this.check("a");
    }

    await this.node("a").stop();
    await this.write("b", 5);
    await this.compact("b");
    await this.open("a", () => (this.stage = "install"));
    await this.catchUp("a");

    // After its restart, a has the entries that c lacks only in its storage.
    await this.node("c").stop();
    await this.write("b", 5);
    await this.check("a");
    await this.node("a").stop();
    await this.open("a");
    await this.lead("a");
    this.stage = "serve";
    await this.open("c");
    await this.catchUp("c");
    await this.node("c").stop();
    await this.write("a", 5);
    await this.compact("a");
    await this.whileWriting("a", () => this.open("c").then(() => this.hasCaughtUp("c")));
    for (const id of IDS) await this.check(id);

    if (this.row.takesLong === true) return; // a stopped node lists nothing

    this.stage = "last stop";
    await this.node("a").stop();
  }

  async end(): Promise<void> {
    this.hasEnded = true;
    await Promise.allSettled([...this.nodes.values()].map((node) => node.stop()));
  }

  private node(id: Id): AnyNode {
    return defined(this.nodes.get(id));
  }

  private async open(id: Id, onStarted?: () => void): Promise<void> {
    if (this.hasEnded) throw new Error("the life has ended");
    const own = defined(this.machines.get(id));
    const machine: StateMachine<number, number, null, number[]> = own instanceof Tally ? own : onDisk(own);
    const stateMachine = this.way.hasSessions
      ? withSessions(machine, { resultCodec: msgpackCodec<number>() })
      : machine;
    const commandCodec = jsonCommands();
    this.adapt(id, "codec", commandCodec);
    await this.world.open({
      options: { id, stateMachine: stateMachine, commandCodec },
      adapt: ({ storage, transport }) => {
        this.adapt(id, "storage", storage);
        // After a checkpoint at each stop, no start would need the results.
        if (this.row.method === "results" && id === "a") {
          const save = storage.saveSnapshot.bind(storage);
          storage.saveSnapshot = (...values) => (this.stage === "restart" ? NEVER : save(...values));
        }
        this.adapt(id, "transport", transport);
      },
      onCreated: (node) => {
        this.nodes.set(id, node);
        this.listenTo(node, onStarted);
      },
    });
  }

  private adapt(id: Id, name: Part, part: object): void {
    const { row } = this;
    if (name !== row.part || (id !== "a" && row.isEverywhere !== true)) return;
    const tools = { sleep: this.world.sleep, node: () => this.node(id), propose: () => this.propose(id, STATE_BYTES) };
    const isDue = () => !this.hasEnded && STAGES.indexOf(this.stage) >= STAGES.indexOf(row.from ?? "first start");
    misbehave(row, part, tools, isDue);
  }

  private listenTo(node: AnyNode, onStarted?: () => void): void {
    const error = (fault: unknown): void => void this.told.add(textOf(fault));
    node.events.subscribe({
      next: (event) => {
        if (event.type === "NodeStarted") onStarted?.();
        if (event.type === "SnapshotFailed") this.told.add(event.error);
        for (const { code, message } of node.metrics.value.problems ?? [])
          if (!ORDINARY_PROBLEMS.includes(code)) this.told.add(`${code}: ${message}`);
      },
      error,
    });
  }

  private async lead(id: Id): Promise<void> {
    const leader = () => [...this.nodes.values()].find(({ metrics }) => metrics.value.leadership?.established);
    await this.until(() => leader()?.id === this.node(id).metrics.value.leaderId);
    await this.check(id, false);
    if (leader()?.id !== id) await defined(leader()).transferLeadership(id, { timeoutMs: 10_000 });
    await this.until(() => leader()?.id === id);
  }

  private propose(id: Id, command: number): Promise<unknown> {
    return this.node(id).propose(this.way.hasSessions ? { type: "plain", command } : command);
  }

  /** The commands are spread over the state, so that each chunk of a snapshot has some. */
  private nextCommand(): number {
    const command = (37 * this.written++) % STATE_BYTES;
    this.expected[command] = defined(this.expected[command]) + 1;
    return command;
  }

  private async write(id: Id, count: number): Promise<void> {
    await Promise.all(Array.from({ length: count }, () => this.propose(id, this.nextCommand())));
  }

  private async writeInSession(): Promise<void> {
    const session = await openSession(this.node("a") as never);
    await session.propose(this.nextCommand());
    await session.close();
  }

  private async whileWriting(id: Id, work: () => Promise<unknown>): Promise<void> {
    let isDone = false;
    const write = async (): Promise<void> => {
      for (let count = 0; !isDone && count < 100; count += 1) await this.write(id, 1).then(() => this.world.sleep(3));
    };
    await Promise.all([work().finally(() => (isDone = true)), write()]);
  }

  private async compact(id: Id): Promise<void> {
    const node = this.node(id);
    const { last } = await node.takeSnapshot();
    node.compactLog(last.index);
    await this.until(() => node.metrics.value.compacted.index === last.index);
  }

  /** A machine may have stopped its node meanwhile. */
  private async catchUp(id: Id): Promise<void> {
    await this.hasCaughtUp(id);
    if (this.node(id).metrics.value.runningState === "stopped") {
      await this.node(id).stop();
      await this.open(id);
      await this.write("b", 5);
      await this.world.sleep(1_500);
    }
    await this.check(id);
  }

  private hasCaughtUp(id: Id): Promise<void> {
    const { metrics } = this.node(id);
    const { index } = this.node("b").metrics.value.applied;
    return this.until(() => metrics.value.applied.index >= index || metrics.value.runningState !== "running");
  }

  private async check(id: Id, judges = true): Promise<void> {
    const { metrics } = this.node(id);
    await this.until(() => metrics.value.leaderId !== null || metrics.value.runningState !== "running");
    const counts = await this.node(id).read(null);
    const wrong = this.expected.filter((count, command) => counts[command] !== count).length;
    if (judges && wrong > 0) this.wrongStates.push(`${id} has ${wrong} wrong counts at "${this.stage}"`);
  }

  private async until(holds: () => boolean): Promise<void> {
    for (let pauseMs = 5; !holds(); pauseMs = Math.min(1.2 * pauseMs, 10_000)) {
      const failed = [...this.nodes.values()].find(({ metrics }) => metrics.value.runningState === "failed");
      if (failed !== undefined || this.hasEnded) throw new Error("a member has ended");
      await this.world.sleep(pauseMs);
    }
  }
}

function textOf(error: unknown): string {
  const { message, cause } = error as Error;
  return cause === undefined ? message : `${message} <- ${textOf(cause)}`;
}
