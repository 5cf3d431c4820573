/** Members of `openDatabase` that run different releases, on a virtual clock. The seed decides all calls and faults. */
import fs, { mkdtempSync, rmSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { messageOf } from "../../../lib/base/errors.js";
import { pause } from "../../../lib/base/waits.js";
import type { RaftEvent } from "../../../lib/index.js";
import { InvariantViolation, must } from "../../../lib/testing/invariants.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { PIPE_WARNINGS } from "../../system/simulation/pipes/pipes.js";
import { defined } from "../../support/defined.js";
import { catchWarnings } from "../../support/warnings.js";
import { freezeRealTimers, patch, withPatches } from "../../system/simulate/patches.js";
import { BankPipes } from "./bank-pipes.js";
import { Callers, MAX_DELAY_MS } from "./callers.js";
import { Faults, FAULTS_MS } from "./faults.js";
import { Forecasts } from "./forecasts.js";
import { Members } from "./members.js";
import { rowsOf } from "./releases.js";
import type { SituationCounts } from "./situations.js";
import { Views } from "./views.js";
import { World } from "./world.js";

const CALLERS = 8;
/** After the faults, the cluster has this long to become whole and to fire all timers. */
const HEALING_MS = 15_000 + MAX_DELAY_MS;
const FORBIDDEN_EVENTS: readonly RaftEvent["type"][] = ["StatesDiffer", "TransactionDiverged", "MigrationFailed"];

export interface DatabaseRun {
  readonly counts: SituationCounts;
  /** The faults, starts and changes of members, with their virtual times. */
  readonly story: readonly string[];
}

/** Its `cause` is the broken invariant, or an error that no fault explains. */
export class DatabaseRunError extends Error {
  override readonly name = "DatabaseRunError";
  readonly story: readonly string[];

  constructor({ seed, clock, story }: World, cause: unknown) {
    super(`seed ${seed}, at ${clock.now()} ms with SQLite: ${messageOf(cause)}`, { cause });
    this.story = story;
  }
}

/** Run one at a time in a thread. spec/system/simulate/README.md lists the checks. @throws {DatabaseRunError} */
export async function simulateDatabases(seed: number, { hasPipes = seed % 2 === 1 } = {}): Promise<DatabaseRun> {
  const world = new World(seed);
  const forecasts = new Forecasts();
  const patches = [
    // The releases leave their timers as they are, so that new code gets old actions.
    catchWarnings(/RXRAFT_TIMERS_NOT_MIGRATED/),
    catchWarnings(PIPE_WARNINGS),
    seedCrypto(seed),
    freezeRealTimers(),
    reportRoomyDisk(),
    ...forecasts.watch(),
  ];
  try {
    await withPatches(patches, () => new Simulation(world, hasPipes).run());
  } catch (cause) {
    throw new DatabaseRunError(world, cause);
  }
  return { counts: { ...world.counts, ...forecasts.counts }, story: world.story };
}

/** A store draws the pauses between the attempts of its locks from `crypto`. */
function seedCrypto(seed: number): Disposable {
  const dice = new Dice(seed, "crypto");
  return patch(crypto, "getRandomValues", () => (array) => {
    const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
    bytes.set(bytes.map(() => dice.whole(0, 255)));
    return array;
  });
}

/** Members act on the free space of their disk, which differs between machines. */
function reportRoomyDisk(): Disposable {
  const volume = { bsize: 4096, blocks: 2 ** 26, bavail: 2 ** 25 };
  const patched = patch(fs, "statfsSync", () => (() => volume) as unknown as typeof fs.statfsSync);
  syncBuiltinESMExports();
  return {
    [Symbol.dispose]() {
      patched[Symbol.dispose]();
      syncBuiltinESMExports();
    },
  };
}

class Simulation {
  private readonly directory = mkdtempSync(join(tmpdir(), "rxraft-simulation-"));
  private readonly pipes: BankPipes | null;
  private readonly views: Views;
  private readonly members: Members;
  private readonly callers: Callers;

  constructor(
    private readonly world: World,
    hasPipes: boolean,
  ) {
    this.pipes = hasPipes ? new BankPipes(world) : null;
    this.views = new Views(world);
    this.members = new Members({ world, directory: this.directory, pipes: this.pipes, views: this.views });
    this.callers = new Callers(world, this.members, this.views);
    world.events.subscribe((event) => this.note(event));
  }

  /** Throws the first error, because a broken run may also fail to clean up. */
  async run(): Promise<void> {
    const errors: unknown[] = [];
    const keep = (error: unknown): void => void errors.push(error);
    await this.world.run(() => this.play()).catch(keep);
    for (const server of this.members.servers) if (server.isRunning) await server.crash("disk").catch(keep);
    rmSync(this.directory, { recursive: true });
    if (errors.length > 0) throw errors[0];
  }

  private async play(): Promise<void> {
    const { world, members, callers, views } = this;
    const faults = new Faults(world, members);
    await faults.repair();
    world.clock.schedule(FAULTS_MS, () => views.keepSubscriptions());
    const calls = Array.from({ length: CALLERS }, (_, at) => callers.callUntil(FAULTS_MS + 2_000, `caller ${at}`));
    await Promise.all([...calls, faults.cause()]);
    this.pipes?.heal();
    await pause(HEALING_MS, world.clock);
    await this.check();
  }

  private async check(): Promise<void> {
    const { wantedServers: servers, isWhole } = this.members;
    must(isWhole, "the cluster becomes whole", () =>
      JSON.stringify(servers.map(({ id, metrics }) => [id, metrics?.membership.committed])),
    );
    const all = await Promise.all(servers.map((server) => server.call((bank) => bank.read(rowsOf))));
    const rows = defined(all[0]);
    this.callers.check(rows);
    this.views.check(
      rows,
      servers.map(({ id }) => id),
    );
    this.pipes?.check(rows);
    for (const [at, { id }] of servers.entries())
      must(isDeepStrictEqual(all[at], rows), "the members end equal", () => `${id} differs from ${servers[0]?.id}`);
  }

  private note(event: RaftEvent): void {
    const { world } = this;
    if (event.type === "SnapshotInstalled") world.count("database copied");
    if (event.type === "LogTruncated") world.count("log truncated");
    if (FORBIDDEN_EVENTS.includes(event.type))
      world.fail(new InvariantViolation(`no member reports ${event.type}`, JSON.stringify(event)));
  }
}
