/** Members of `openDatabase` that run different releases, on a virtual clock. The seed decides all calls and faults. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pause } from "../../../../lib/base/waits.js";
import { Random } from "../../../../lib/core/random.js";
import { MemoryNetwork, type RaftEvent } from "../../../../lib/index.js";
import { DatabaseMember } from "../../../../lib/store/sqlite/effects/member.js";
import { Trial } from "../../../../lib/store/sqlite/effects/trial.js";
import { settled, VirtualClock } from "../../../../lib/testing/index.js";
import { PIPE_WARNINGS } from "../../../../lib/testing/simulation/pipes/pipes.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import { defined } from "../../../support/defined.js";
import { catchWarnings } from "../../../support/warnings.js";
import { BankPipes } from "./bank-pipes.js";
import { Callers, MAX_DELAY_MS, rowsOf } from "./callers.js";
import { RELEASES } from "./releases.js";
import { Server, type World } from "./server.js";

const CALLERS = 8;
const FAULTS_MS = 20_000;
/** After the faults, the cluster has this long to become whole and to fire all timers. */
const HEALING_MS = 15_000 + MAX_DELAY_MS;
const USUAL_LINK = { delayMs: [1, 5] } as const;
const FORBIDDEN_EVENTS: readonly RaftEvent["type"][] = ["StatesDiffer", "TransactionDiverged", "MigrationFailed"];

/**
 * Resolves with how often each situation has occurred. Rejects unless the members are equal and linearizable, and their
 * pipes have missed nothing.
 */
export async function simulateDatabases(seed: number, { hasPipes = false } = {}) {
  // The releases leave their timers as they are, so that new code gets old actions.
  using _warnings = catchWarnings(/RXRAFT_TIMERS_NOT_MIGRATED/);
  using _ofPipes = catchWarnings(PIPE_WARNINGS);
  using _chance = seedCrypto(seed);
  const directory = mkdtempSync(join(tmpdir(), "rxraft-simulation-"));
  const simulation = new Simulation(seed, directory, hasPipes);
  const verdicts = jest.spyOn(DatabaseMember.prototype, "noteBasis");
  const assumed = jest.spyOn(Trial.prototype, "assume");
  try {
    await simulation.run();
    // Only an entry with writes names a head.
    const stale = new Set(verdicts.mock.calls.flatMap(([{ head }, isStale]) => (isStale ? (head ?? []) : [])));
    return {
      ...simulation.counts,
      ...simulation.callers.counts,
      ...simulation.pipes?.counts,
      staleEntries: stale.size,
      assumedEntries: assumed.mock.calls.length,
    };
  } finally {
    verdicts.mockRestore();
    assumed.mockRestore();
    await simulation.close();
    rmSync(directory, { recursive: true });
  }
}

/** A store draws the pauses between the attempts of its locks from `crypto`. */
function seedCrypto(seed: number): Disposable {
  const dice = new Dice(seed, "crypto");
  const draws = jest.spyOn(crypto, "getRandomValues").mockImplementation((array) => {
    const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
    bytes.set(bytes.map(() => dice.whole(0, 255)));
    return array;
  });
  return { [Symbol.dispose]: () => draws.mockRestore() };
}

class Simulation {
  readonly counts = { kills: 0, powerCuts: 0, wipes: 0, partitions: 0, lossyTimes: 0, rollbacks: 0, copies: 0 };
  readonly callers: Callers;
  readonly pipes: BankPipes | null;
  private readonly clock = new VirtualClock({ granularityMs: 1 });
  private readonly world: World;
  private readonly servers: readonly Server[];
  private readonly releases = new Map<Server, number>();
  private readonly forbidden: RaftEvent[] = [];
  private readonly errors: unknown[] = [];

  constructor(seed: number, directory: string, hasPipes: boolean) {
    const { clock } = this;
    const ids = seed % 5 === 0 ? ["a", "b", "c", "d", "e"] : ["a", "b", "c"];
    const onError = (error: unknown): void => void this.errors.push(error);
    this.pipes = hasPipes ? new BankPipes(seed, clock, onError) : null;
    this.world = {
      clock,
      directory,
      network: new MemoryNetwork({ seed, clock }),
      random: new Random(seed),
      peers: Object.fromEntries(ids.map((id) => [id, id])),
      pipes: this.pipes,
      onEvent: (event) => this.note(event),
      onError,
    };
    this.servers = ids.map((id) => new Server(id, this.world));
    this.callers = new Callers(this.world, this.servers);
  }

  /** The time stands still while a file call is under way, so the real disk decides nothing. */
  async run(): Promise<void> {
    const story = { hasEnded: false };
    this.play().then(() => (story.hasEnded = true), this.world.onError);
    for (;;) {
      do await settled();
      while (process.getActiveResourcesInfo().some((kind) => /^(FSReq|CloseReq)/.test(kind)));
      if (this.errors.length > 0) throw this.errors[0];
      if (story.hasEnded) return;
      if (!this.clock.runNext() || this.clock.now() > 10 * FAULTS_MS) throw new Error("a call or a start never ends");
    }
  }

  async close(): Promise<void> {
    for (const server of this.servers) if (server.isRunning) await server.crash("disk");
  }

  private async play(): Promise<void> {
    const { servers, callers, clock } = this;
    await this.repair();
    const calls = Array.from({ length: CALLERS }, (_, at) => callers.callUntil(FAULTS_MS + 2_000, `caller ${at}`));
    await Promise.all([...calls, this.causeFaults()]);
    this.pipes?.heal();
    await pause(HEALING_MS, clock);
    expect(this.isWhole).toBe(true);
    const all = await Promise.all(servers.map((server) => server.call((bank) => bank.read(rowsOf))));
    callers.check(defined(all[0]));
    this.pipes?.check(defined(all[0]));
    for (const rows of all) expect(rows).toEqual(all[0]);
    expect(this.forbidden).toEqual([]);
  }

  private async causeFaults(): Promise<void> {
    const { clock, random } = this.world;
    while (clock.now() < FAULTS_MS) {
      await pause(random.below(2_000), clock);
      for (let left = 1 + random.below(3); left > 0; left -= 1) {
        await this.causeFault(defined(this.servers[random.below(this.servers.length)]));
        await pause(random.below(1_000), clock);
      }
      await this.repair();
    }
    // Every run ends with all migrations.
    const first = defined(this.servers[0]);
    await pause(1, clock);
    await first.crash("memory");
    await this.start(first, RELEASES.length - 1);
  }

  private async causeFault(server: Server): Promise<void> {
    const { network, random } = this.world;
    const fault = defined((["kills", "powerCuts", "wipes", "partitions", "lossyTimes"] as const)[random.below(5)]);
    // Raft promises nothing once a majority has lost its data.
    if (!server.isRunning || (fault === "wipes" && !this.isWhole)) return;
    this.counts[fault] += 1;
    if (fault === "partitions") network.isolate(server.id);
    else if (fault === "lossyTimes") network.setFaults({ lossRate: 0.15, duplicateRate: 0.1, delayMs: [1, 40] });
    else await server.crash(({ kills: "memory", powerCuts: "power", wipes: "disk" } as const)[fault]);
  }

  /** The releases appear one after the other. A server starts with any that exists, also with an older one. */
  private async repair(): Promise<void> {
    const { network, random, clock } = this.world;
    const available = Math.min(RELEASES.length, 1 + Math.ceil((3 * clock.now()) / FAULTS_MS));
    network.heal();
    network.setFaults(USUAL_LINK);
    for (const server of this.servers) if (!server.isRunning) await this.start(server, random.below(available));
  }

  private start(server: Server, release: number): Promise<void> {
    if (release < (this.releases.get(server) ?? 0)) this.counts.rollbacks += 1;
    this.releases.set(server, release);
    return server.start(defined(RELEASES[release]));
  }

  private get isWhole(): boolean {
    return this.servers.every((server) => server.knowsAsVoters(this.servers));
  }

  private note(event: RaftEvent): void {
    if (event.type === "SnapshotInstalled") this.counts.copies += 1;
    if (FORBIDDEN_EVENTS.includes(event.type)) this.forbidden.push(event);
  }
}
