/** Where the items of MessagePack begin and end. `at` is the position of an item, and `body` the end of its header. */

/**
 * Each MessagePack item begins with a type byte, its "token". This table has the size of the item's header, token
 * included, for the tokens 0xc0 to 0xdf. The value of a number counts as part of its header.
 */
const HEADER_BYTES = [1, 1, 1, 1, 2, 3, 5, 2, 3, 5, 5, 9, 2, 3, 5, 9, 2, 3, 5, 9, 1, 1, 1, 1, 1, 2, 3, 5, 3, 5, 3, 5];

export function headerBytes(token: number): number {
  return token >= 0xc0 && token < 0xe0 ? (HEADER_BYTES[token - 0xc0] as number) : 1;
}

export function bodyBytes(token: number, bytes: Uint8Array, at: number, body: number): number {
  if (token < 0xc0) return token < 0xa0 ? 0 : token - 0xa0;
  if ((token >= 0xc4 && token <= 0xc6) || (token >= 0xd9 && token <= 0xdb)) return headerNumber(bytes, at, body);
  // The body of an extension begins with one byte for its type.
  if (token >= 0xc7 && token <= 0xc9) return 1 + headerNumber(bytes, at, body);
  return token >= 0xd4 && token <= 0xd8 ? 1 + (1 << (token - 0xd4)) : 0;
}

/** Reads the rest of the header after the token, as an unsigned number. */
export function headerNumber(bytes: Uint8Array, at: number, body: number): number {
  let number = 0;
  for (let next = at + 1; next < body; next += 1) number = number * 256 + (bytes[next] as number);
  return number;
}
