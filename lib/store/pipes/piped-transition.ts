import { digestOf } from "../../base/codec/digest.js";
import { msgpackCodec } from "../../base/codec/index.js";
import type { Codec } from "../../base/ports.js";
import { historyAt } from "../../core/ancestry.js";
import type { ClusterIdentity } from "../../core/configuration.js";
import type { LogIndex } from "../../core/entry.js";
import type { Break } from "../coordination/pipes/reader.js";
import type { Row } from "../coordination/pipes/rows.js";
import { refusalAt } from "../exceptions.js";
import { attribute, type Draft, idOf } from "../transitions.js";

/**
 * What a pipe delivers: a `Transition` without states and statements. A field that doesn't apply is missing. `A` is the
 * type of an action. With `openDatabase`, `Results` has the type of each transaction's result, by its name.
 * `HasRefusals` is the pipe's `includeRefusals`.
 *
 * To narrow the type in a `filter`, write `each.transaction === 'pay'`. TypeScript doesn't narrow through a destructured
 * parameter. With a reducer, `map` to the `action`, and then test `action?.type`.
 */
export type PipedTransition<A = unknown, Results = unknown, HasRefusals extends boolean = false> = {
  /** The same in every attempt and on every member. Other clusters have the same ids, so send `key` to a receiver. */
  readonly id: string;
  /**
   * An idempotency key, which no value of another cluster has. It is the same in every attempt and pipe, and on every
   * member, also after a restore.
   *
   * The backlog in a backup keeps its keys through up to 16 restores or recoveries, so two clusters from one backup
   * share those keys. If an overflow reaches beyond a restore, the gap `restored` comes first, and may repeat with
   * another key.
   */
  readonly key: string;
  readonly index: LogIndex;
  /** These three are as in a `Transition`. */
  readonly timer?: string;
  readonly user?: string;
  readonly now?: number;
} & (
  | (({ readonly origin: "dispatch" } | { readonly origin: "timer" } | { readonly origin: "will" }) & {
      readonly reason?: undefined;
      readonly missed?: undefined;
    } & (A extends readonly [infer Name extends keyof Results, ...unknown[]]
        ? {
            readonly action: A;
            /** The same as `action[0]`. A test of this field narrows the types of `action` and `value`. */
            readonly transaction: Name;
          } & (
            | { readonly refusal?: undefined; readonly value: Results[Name] }
            // With a plain `never`, a test of `refusal` in a `filter` would no longer narrow.
            | (HasRefusals extends true
                ? { readonly refusal: string; readonly value?: undefined }
                : { readonly refusal: never; readonly value: never })
          )
        : { readonly action: A; readonly refusal?: HasRefusals extends true ? string : undefined }))
  /** The plain SQL of `d1Of` or `rxraft sql`, which only a database has. */
  | (unknown extends Results
      ? never
      : {
          readonly origin: "dispatch";
          readonly refusal?: HasRefusals extends true ? string : undefined;
          readonly action?: undefined;
          readonly transaction?: undefined;
          readonly value?: undefined;
          readonly reason?: undefined;
          readonly missed?: undefined;
        })
  | ({
      readonly action?: undefined;
      readonly transaction?: undefined;
      readonly refusal?: undefined;
      readonly value?: undefined;
    } & (
      | { readonly origin: "migration"; readonly reason?: undefined; readonly missed?: undefined }
      /** The state has changed in ways that the pipe doesn't deliver: before its start, or by a restore. */
      | { readonly origin: "snapshot"; readonly reason: "start" | "restored"; readonly missed?: undefined }
      /** The journal has dropped `missed` transitions. `id` is that of the last one. */
      | { readonly origin: "snapshot"; readonly reason: "overflow"; readonly missed: number }
    ))
);

export interface Decoding {
  readonly actionCodec: Pick<Codec<unknown>, "decode">;
  readonly isDatabase: boolean;
}

interface Source extends Decoding {
  /** The name of the pipe. */
  readonly name: string;
  readonly pipes: { readonly identity: ClusterIdentity };
}

const plainCodec = msgpackCodec<unknown>();

/** Each call makes a new copy, so a consumer may change what it gets. @throws what the application's codec throws. */
export function pipedTransitionOf(item: Row | Break, source: Source): PipedTransition<unknown, unknown, true> {
  const { index, origin } = item;
  const id = idOf(index, item.nth);
  const key = `${digestForKey(item, source)}-${index}-${item.nth}`;
  if (origin === "overflow") return { id, key, index, origin: "snapshot", reason: origin, missed: item.missed };
  if (origin === "start" || origin === "restored") return { id, key, index, origin: "snapshot", reason: origin };
  if (origin === "migration") return { id, key, index, origin };
  const transition: Draft<never, unknown> & { key: string; transaction?: unknown } = { id, key, index, origin };
  const bytes = item.action as Uint8Array;
  const isPlainSql = source.isDatabase && bytes.length === 0;
  if (!isPlainSql)
    transition.action =
      item.hasCustomCodec === true ? source.actionCodec.decode(bytes.slice()) : plainCodec.decode(bytes);
  const value = item.value && plainCodec.decode(item.value);
  attribute(transition, item.user, item.hasNow === true ? item.time : 0);
  if (source.isDatabase && !isPlainSql) transition.transaction = (transition.action as readonly unknown[])[0];
  if (item.timer !== undefined) transition.timer = item.timer;
  if (item.refusal !== undefined) transition.refusal = refusalAt(item.refusal, index);
  if (value !== undefined) transition.value = value;
  return transition as PipedTransition<unknown, unknown, true>;
}

/**
 * Receivers store the keys, so this must never change. An overflow must differ from its last transition. The time
 * tells clusters apart whose history is not random: copies of a directory, and storages without an incarnation.
 * A transition has the same key in all pipes, or the receiver would get it twice while a pipe is renamed.
 */
function digestForKey(item: Row | Break, { name, pipes }: Source): string {
  const detail = item.origin === "overflow" ? item.missed : item.origin === "start" ? 0 : item.time;
  return digestOf([historyAt(pipes.identity, item.index), item.origin === "overflow" && name, detail]).text;
}
