import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import type * as Rxraft from "../../../lib/index.js";
import type * as Sqlite from "../../../lib/open/sqlite/index.js";
import type * as Ops from "../../../lib/ops/http/index.js";
import type * as Recovery from "../../../lib/ops/recovery/index.js";
import type * as Prometheus from "../../../lib/ops/telemetry/prometheus.js";
import type * as Client from "../../../lib/remote/client/index.js";
import type * as Testing from "../../../lib/testing/index.js";
import { entryPointIn } from "../../support/entry-points.js";
import { ownCpuMs } from "../usage.js";
import type { Job, Reading } from "./verdict.js";

export interface Case {
  readonly name: string;
  /** The usual size. */
  readonly size: number;
  /** The highest usual size, if a limit of the library would refuse ten times more. */
  readonly maxSize?: number;
  /** What the size counts. */
  readonly unit: string;
  /** Takes the same steps at every size. */
  readonly run: (rig: Rig, size: number) => Promise<void>;
}

export interface Budget {
  readonly what: string;
  readonly measured: number;
  readonly atMost: number;
}

export interface Outcome {
  readonly readings: readonly Reading[];
  readonly budgets: readonly Budget[];
}

/** Returns the CPU time that something has used so far, in ms. */
type Meter = () => number;

export type Library = Awaited<ReturnType<typeof loadLibrary>>;

/** The entry points of a build. @param build the URL of the directory with the library's `index.js`. */
export async function loadLibrary(build: string) {
  return {
    build,
    rxraft: (await import(entryPointIn(build, "rxraft"))) as typeof Rxraft,
    client: (await import(entryPointIn(build, "rxraft/client"))) as typeof Client,
    ops: (await import(entryPointIn(build, "rxraft/ops"))) as typeof Ops,
    prometheus: (await import(entryPointIn(build, "rxraft/prometheus"))) as typeof Prometheus,
    recovery: (await import(entryPointIn(build, "rxraft/recovery"))) as typeof Recovery,
    sqlite: (await import(entryPointIn(build, "rxraft/sqlite"))) as typeof Sqlite,
    testing: (await import(entryPointIn(build, "rxraft/testing"))) as typeof Testing,
  };
}

/** What one run of a case works with. It takes the readings, and ends what the run has opened. */
export class Rig {
  /** For a subscriber that needs no values. An error of its stream fails the run. */
  readonly observer = { error: (error: unknown): void => void this.#errors.push(error) };
  readonly #errors: unknown[] = [];
  readonly #readings: Reading[] = [];
  readonly #budgets: Budget[] = [];
  readonly #cleanUps: (() => unknown)[] = [];

  constructor(
    readonly library: Library,
    private readonly directory: string,
  ) {}

  async run({ run }: Case, size: number): Promise<Outcome> {
    await run(this, size).catch(this.observer.error);
    for (const cleanUp of this.#cleanUps.toReversed()) await Promise.resolve().then(cleanUp).catch(this.observer.error);
    if (this.#errors.length > 0) throw this.#errors[0];
    return { readings: this.#readings, budgets: this.#budgets };
  }

  /** Measures a step whose job grows with the size. */
  linear<T>(step: string, work: () => T, meter: Meter = ownCpuMs): Promise<Awaited<T>> {
    return this.#measure(step, "linear", work, meter);
  }

  /** Measures a step whose job is the same at every size. */
  constant<T>(step: string, work: () => T, meter: Meter = ownCpuMs): Promise<Awaited<T>> {
    return this.#measure(step, "constant", work, meter);
  }

  /** Only the budgets of the large run are reported. */
  budget(what: string, measured: number, atMost: number): void {
    this.#budgets.push({ what, measured, atMost });
  }

  /** The clean-ups run in reverse order. */
  atEnd(cleanUp: () => unknown): void {
    this.#cleanUps.push(cleanUp);
  }

  emptyDirectory(): string {
    return mkdtempSync(join(this.directory, "run-"));
  }

  async #measure<T>(step: string, job: Job, work: () => T, meter: Meter): Promise<Awaited<T>> {
    globalThis.gc?.(); // or the step would pay for the garbage of earlier ones
    const before = meter();
    const result = await work();
    this.#readings.push({ step, job, cpuMs: meter() - before });
    return result;
  }
}
