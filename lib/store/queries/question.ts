import { ConfigError, EncodingError, OutdatedError } from "../../base/errors.js";
import type { Codec } from "../../base/ports.js";
import { toBase64 } from "../../base/base64.js";
import { withoutBuffers } from "../../base/codec/buffers.js";
import { defaultCommandCodec, keepingBuffers } from "../../base/codec/index.js";
import { isObject } from "../../base/fields.js";
import { isName, MAX_NAME } from "../coordination/fields.js";

/** The name of a query, and its argument as MessagePack. */
export interface Question {
  readonly name: string;
  readonly argument: Uint8Array;
  /** See `PlainBytes`. */
  readonly buffers?: readonly number[] | undefined;
  /** True if the call has options, so that the argument is not meant for them. See misplaced-options.ts. */
  readonly hasOptions?: boolean | undefined;
  /** Only a followed query has an id. */
  readonly id?: number;
}

/** The default of the options of a call, which tells it from a call that passes `{}`. */
export const NO_OPTIONS = {};

/** What one remote store may follow at once. Any argument must fit `bytes` alone. */
export const MAX_FOLLOWED = { queries: 100, bytes: 16 << 10 } as const;

/**
 * @param codec a caller with many questions passes its own, because making one costs more than a whole query.
 * @throws {ConfigError | EncodingError}
 */
export function questionOf(name: unknown, value: unknown, options?: unknown, codec = argumentCodec()): Question {
  if (!isName(name))
    throw new ConfigError([{ option: "name", value: name, allowed: `that of a query: 1 to ${MAX_NAME} characters` }]);
  const { bytes, buffers } = withoutBuffers(codec.encode(value));
  const hasOptions = options !== NO_OPTIONS && isObject(options) && !Array.isArray(options) && isObject(value);
  const question = { name, argument: bytes.slice(), ...(buffers && { buffers }), ...(hasOptions && { hasOptions }) };
  if (bytesOf([question]) <= MAX_FOLLOWED.bytes) return question;
  throw new EncodingError(
    `the argument of the query ${JSON.stringify(name)} has more than ${MAX_FOLLOWED.bytes} bytes`,
  );
}

export function argumentCodec(): Codec<unknown> {
  return keepingBuffers(defaultCommandCodec());
}

/** Leaves out the fields that the caller has added. */
export function bareQuestion({ name, argument, buffers, hasOptions }: Question): Question {
  return { name, argument, ...(buffers && { buffers }), ...(hasOptions === true && { hasOptions }) };
}

export function bytesOf(questions: readonly Question[]): number {
  return questions.reduce((bytes, { name, argument }) => bytes + name.length + argument.length, 0);
}

/** Is the same for equal questions of one user. Base64 has no space. */
export function keyOfQuestion({ name, argument, buffers = [], hasOptions = false }: Question, user: string): string {
  return `${toBase64(argument)} ${buffers.join()} ${Number(hasOptions)} ${user.length} ${user}${name}`;
}

/** Another member may be newer, and have the query. */
export function unknownQuery(name: string): OutdatedError {
  const message = `the member has no query ${JSON.stringify(name)}; correct the name, or add it to the option \`queries\``;
  return Object.assign(new OutdatedError(0, 0, null), { message });
}
