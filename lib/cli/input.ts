/** The answer to a question is a word or a name. */
const MAX_LINE_BYTES = 4_096;

/** Reads a stream to its end. Returns null as soon as it has more than `maxBytes`. */
export async function readInput(input: AsyncIterable<Uint8Array>, maxBytes: number): Promise<Uint8Array | null> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of input) {
    if ((bytes += chunk.length) > maxBytes) return null;
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/** Reads the first line, or the beginning of one that is too long to be an answer. Null if the input is empty. */
export async function readLine(input: AsyncIterable<Uint8Array>): Promise<string | null> {
  let start = Buffer.alloc(0);
  for await (const chunk of input) {
    start = Buffer.concat([start, chunk]);
    if (start.length > MAX_LINE_BYTES || start.includes("\n") || start.includes("\r")) break;
  }
  return start.length === 0 ? null : (start.toString().split(/[\r\n]/, 1)[0] ?? "");
}
