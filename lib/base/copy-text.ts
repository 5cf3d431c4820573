/** A slice of a text keeps the whole text in memory, and this copy doesn't. Node.js would not clone a bare string. */
export function copyText(text: string): string {
  return structuredClone({ text }).text;
}
