const crlf = (text: string): string => text.replaceAll("\n", "\r\n");

/** The ways in which editors and shells save a text. */
export const ENCODINGS: readonly (readonly [name: string, encode: (text: string) => Buffer<ArrayBuffer>])[] = [
  ["UTF-16, as Windows PowerShell writes it", (text) => Buffer.from(`\ufeff${crlf(text)}`, "utf16le")],
  ["big-endian UTF-16", (text) => Buffer.from(`\ufeff${text}`, "utf16le").swap16()],
  ["UTF-8 with a byte order mark and CRLF", (text) => Buffer.from(`\ufeff${crlf(text)}`)],
  ["Latin-1", (text) => Buffer.from(text, "latin1")],
];
