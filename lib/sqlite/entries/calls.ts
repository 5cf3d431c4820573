/**
 * Calls and their results, and what the log holds until the changeover to `effects.ts`.
 *
 * A `Call` and a result are those of the example that rxraft 0.1.0 had in place of this entry point, because its
 * databases open here.
 */
import { ConfigError, EncodingError } from "../../base/errors.js";
import { concatBytes } from "../../base/chunks.js";
import { fieldsOf, isCount } from "../../base/fields.js";
import type { Codec } from "../../base/ports.js";
import { defaultCommandCodec, encodeCommand, msgpackCodec } from "../../base/codec/index.js";
import { type Callee, endsWithOptions, refuseMisplacedOptions } from "../../store/misplaced-options.js";
import type { Reduced } from "../../store/reducer/replicated-machine.js";
import { type EffectEntry, isEffectEntry } from "./effects.js";
import type { MemberProgram } from "../base/program.js";

export type Entry = Call | Migration;

export interface Call {
  /** The transaction to run; null for none. */
  readonly name: string | null;
  readonly args: readonly unknown[];
  /** The version that the call needs, of the database and of the program. */
  readonly version: number;
  /** The clock of the proposer. Only the example's rules use it. */
  readonly now: number;
  readonly seed: string;
  /** Missing for "". */
  readonly user?: string;
  /** Set if the call has no options, and its last argument looks like them. See misplaced-options.ts. */
  readonly mustReadOptions?: true;
  /** Lets the leader try a refused migration again. */
  readonly forgetsRefusal?: true;
}

/** Has no effect unless the database has the version before. */
export interface Migration {
  /** The version that it leads to. */
  readonly migration: number;
  readonly text: string;
}

/**
 * Makes the call for an action, which may come from the network. It is never logged, so `now` and `seed` stay empty.
 * @throws {EncodingError | ConfigError} unless the action names a transaction that this member can run.
 */
export function callOf({ transactions, migrations }: MemberProgram, action: unknown, user = ""): Call {
  const [name, ...args] = Array.isArray(action) ? (action as unknown[]) : [];
  if (typeof name !== "string")
    throw new EncodingError('an action is the name of a transaction and its arguments, such as ["add", "milk"]');
  // Another member may have the transaction.
  if (!Object.hasOwn(transactions, name)) {
    const allowed = "a name in this member's `transactions`; if it is new, finish the rollout to all members first";
    throw new ConfigError([{ option: "name", value: name.slice(0, 100), allowed }]);
  }
  return { name, args, version: Math.min(1, migrations.length), now: 0, seed: "", ...(user !== "" && { user }) };
}

/** Like `callOf`, for an action that a caller dispatches now. Logged actions and timers are taken as they are. */
export function newCallOf(program: MemberProgram, action: unknown, user: string, hasOptions: boolean): Call {
  const call = callOf(program, action, user);
  refuseMisplacedOptions(calleeOf(program, call.name as string), call.args);
  return !hasOptions && endsWithOptions(call.args) ? { ...call, mustReadOptions: true } : call;
}

export function calleeOf({ transactions }: MemberProgram, name: string): Callee {
  return { kind: "transaction", name, handler: transactions[name] as Callee["handler"] };
}

/** A member's own store proposes actions. All other commands are entries already. */
export function entryOf(program: MemberProgram, command: unknown): Entry | EffectEntry {
  return isCall(command) || isMigration(command) || isEffectEntry(command) ? command : callOf(program, command);
}

/** The call of the application in a command of the sessions; null for all other commands. */
export function transactionIn(program: MemberProgram, sessionCommand: unknown): Call | null {
  const { type, command } = fieldsOf(sessionCommand);
  const entry = type === "command" || type === "plain" ? entryOf(program, command) : null;
  return isCall(entry) && entry.name !== null ? entry : null;
}

export function isCall(command: unknown): command is Call {
  const { name, args, version } = fieldsOf(command);
  return (name === null || typeof name === "string") && Array.isArray(args) && isCount(version);
}

export function isMigration(command: unknown): command is Migration {
  const { migration, text } = fieldsOf(command);
  return isCount(migration) && typeof text === "string";
}

export const actionCodec = defaultCommandCodec<unknown>("split the transaction into smaller ones");
export const valueCodec = msgpackCodec<unknown>();

/** The bytes of `{ value }` that come before those of the value. */
const VALUE_HEAD = valueCodec.encode({ value: null }).slice(0, -1);

/** See `encodeCommand` for `keepsBuffers`. @throws {EncodingError} unless the value is plain data. */
export function accepted(value: unknown, keepsBuffers = false): Reduced {
  const bytes = encodeCommand(valueCodec, { value }, Infinity, 0, keepsBuffers);
  return { ok: true, result: bytes.subarray(VALUE_HEAD.length) };
}

/** Stores an outcome as `{ value }` or `{ refusal }`. */
export const outcomeCodec: Codec<Reduced> = {
  encode: (outcome) =>
    outcome.ok
      ? concatBytes([VALUE_HEAD, outcome.result as Uint8Array])
      : valueCodec.encode({ refusal: outcome.message }),
  decode(bytes) {
    if (VALUE_HEAD.every((byte, at) => bytes[at] === byte))
      return { ok: true, result: new Uint8Array(bytes.subarray(VALUE_HEAD.length)) };
    return { ok: false, message: (valueCodec.decode(bytes) as { readonly refusal: string }).refusal };
  },
};
