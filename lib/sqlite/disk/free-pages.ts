/** The free pages of a database still hold deleted rows (https://sqlite.org/fileformat2.html#the_freelist). */
import type { Image } from "./frozen-file.js";

const FIRST_TRUNK_AT = 32;
const COUNT_AT = 36;
/** A trunk page lists free pages. It begins with the number of the next trunk, and the length of its list. */
const TRUNK_HEADER_BYTES = 8;

const [USED, LEAF, TRUNK] = [0, 1, 2];

/** The same database with zeros in its free pages. Returns null if the list of those is damaged. */
export function withoutDeletedRows(image: Image): Image | null {
  const { pageBytes } = image;
  const kinds = kindsOfPages(image);
  if (kinds === null) return null;
  const read = (position: number, length: number): Buffer => {
    const bytes = image.read(position, length);
    for (let at = 0; at < length; at += pageBytes) {
      const kind = kinds[(position + at) / pageBytes + 1];
      if (kind !== USED) bytes.fill(0, kind === LEAF ? at : at + listEndOf(bytes.subarray(at)), at + pageBytes);
    }
    return bytes;
  };
  return { ...image, read };
}

function kindsOfPages(image: Image): Uint8Array | null {
  const { bytes, pageBytes } = image;
  const kinds = new Uint8Array(bytes / pageBytes + 1);
  const header = image.read(0, pageBytes);
  let missing = header.readUInt32BE(COUNT_AT);
  const mark = (page: number, kind: number): boolean => {
    if (page < 2 || kinds[page] !== USED) return false;
    kinds[page] = kind;
    missing -= 1;
    return true;
  };
  for (let page = header.readUInt32BE(FIRST_TRUNK_AT); page !== 0;) {
    if (!mark(page, TRUNK)) return null;
    const trunk = image.read((page - 1) * pageBytes, pageBytes);
    const end = listEndOf(trunk);
    if (end > pageBytes) return null;
    for (let at = TRUNK_HEADER_BYTES; at < end; at += 4) if (!mark(trunk.readUInt32BE(at), LEAF)) return null;
    page = trunk.readUInt32BE(0);
  }
  return missing === 0 ? kinds : null;
}

function listEndOf(trunk: Buffer): number {
  return TRUNK_HEADER_BYTES + 4 * trunk.readUInt32BE(4);
}
