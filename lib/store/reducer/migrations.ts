import { unknownOptions } from "../../base/check.js";
import type { ConfigProblem } from "../../base/errors.js";
import { fieldsOf } from "../../base/fields.js";
import { isRecord } from "../../core/is-record.js";

/** Changes the shape of a state once, at the same entry on all members. */
export interface Migration {
  /**
   * The reducer of the version before. It applies all actions until the migration, and again in a replay. With
   * `context: true`, it gets the context too.
   */
  readonly before: (state: never, action: never, context: never) => unknown;
  /** Returns the state in the new shape. Like a reducer, it must be deterministic and leave its argument as it is. */
  readonly up: (old: never) => unknown;
  /**
   * Returns the new action of a timer or will that waits, or null to drop it. It must be deterministic. Without it, the
   * migration fails if any wait.
   */
  readonly timers?: (action: never, name: string) => unknown;
  /** The `initial` of the version before. Needed if the log doesn't begin with it, as in a cluster that 0.1.0 has founded. */
  readonly initial?: unknown;
  /** The `result` of the version before. Without it, `result` gets `up(state)`, so each old action runs `up`. */
  readonly result?: (state: never, action: never, previous: never) => unknown;
  /** The `stateCodec` of the version before; null if it had none. Required if the next version has one. */
  readonly stateCodec?: { encode(state: never): Uint8Array; decode(bytes: Uint8Array): unknown } | null;
}

/** The migrations by the `version` that each leads to. */
export type Migrations = Readonly<Record<number, Migration>>;

/**
 * Makes the compiler check that the migration to the program's own version, `V`, returns the state `S`. The index keeps it
 * from inferring `S` there, as `NoInfer` does from TypeScript 5.4 on. `Readonly`, because `S` may be
 * inferred from a reducer that returns a fresh array.
 * @hidden
 */
export interface LastMigration<S, V extends number> {
  readonly version?: V;
  readonly migrations?: number extends V
    ? unknown
    : Readonly<
        Partial<
          Record<
            V,
            Omit<Migration, "up"> & { readonly up: (old: never) => Readonly<[S][S extends unknown ? 0 : never]> }
          >
        >
      >;
}

/** Checks the option `migrations`. */
export function migrationProblems(options: Readonly<Record<string, unknown>>): ConfigProblem[] {
  const { migrations, version = 0 } = options;
  if (migrations === undefined) return [];
  if (!isRecord(migrations))
    return [{ option: "migrations", value: migrations, allowed: "an object such as { 1: { before, up } }" }];
  const keys = Object.keys(migrations);
  return keys.flatMap((key, at) => {
    const option = `migrations.${key}`;
    const migration = migrations[key];
    const refuse = (allowed: string): ConfigProblem[] => [{ option, value: migration, allowed }];
    const expected = Number(keys[0]) + at;
    if (!/^[1-9]\d{0,8}$/.test(key)) return refuse("only under the version that it leads to, a whole number from 1");
    if (Number(key) > Number(version)) return refuse(`only with a \`version\` of at least ${key}`);
    if (Number(key) !== expected) return refuse(`only after migrations.${expected}. ${fillTheGap(expected)}`);
    if (!isRecord(migration) || typeof migration["before"] !== "function" || typeof migration["up"] !== "function")
      return refuse("{ before: the previous reducer, up: (old) => the state in the new shape }");
    const { result, timers, stateCodec } = migration;
    if (result !== undefined && typeof result !== "function") return refuse("only a function as its `result`");
    if (timers !== undefined && typeof timers !== "function") return refuse("only a function as its `timers`");
    const { encode, decode } = fieldsOf(stateCodec);
    const isCodec = stateCodec === null || (typeof encode === "function" && typeof decode === "function");
    // The next codec might drop the fields that it doesn't know, on all members alike.
    const next = fieldsOf(migrations[expected + 1] ?? options)["stateCodec"] ?? null;
    if (stateCodec === undefined ? next !== null : !isCodec)
      return refuse("only with the `stateCodec` of the version before, or with `stateCodec: null` if that had none");
    return unknownOptions(migration, ["before", "up", "timers", "initial", "result", "stateCodec"], option);
  });
}

export function fillTheGap(version: number): string {
  return `If version ${version} left the shape as it was, add ${version}: { before: the reducer of version ${version - 1}, up: (state) => state }`;
}
