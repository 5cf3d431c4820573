/** Between these two, an item takes 11 to 16 bytes. */
const MAX_LOAD = 0.75;
const GROWTH = 1.5;

/** Finds the address of an item by its hash, with linear probing. It has no object for an item, and never removes one. */
export class HashIndex<Id extends { readonly hash: number }> {
  private hashes = new Int32Array(8);
  /** Each is the address plus 1, so that 0 marks a free slot. */
  private addresses = new Uint32Array(8);
  private size = 0;

  /** @param isAt tells whether the item at an address has this id, because different ids may share a hash. */
  constructor(private readonly isAt: (id: Id, address: number) => boolean) {}

  get(id: Id): number | undefined {
    const stored = this.addresses[this.slotOf(id.hash, id)] as number;
    return stored === 0 ? undefined : stored - 1;
  }

  set(id: Id, address: number): void {
    const slot = this.slotOf(id.hash, id);
    if (this.addresses[slot] === 0) this.size += 1;
    this.hashes[slot] = id.hash;
    this.addresses[slot] = address + 1;
    if (this.size > MAX_LOAD * this.hashes.length) this.grow();
  }

  /** The slot that has `id`, or else the free one where it belongs. */
  private slotOf(hash: number, id: Id | null): number {
    const { hashes, addresses } = this;
    // Unlike a remainder, this keeps the slots in the order of their hashes. So `grow` writes its memory in sequence.
    let slot = Math.floor(((hash >>> 0) / 2 ** 32) * hashes.length);
    while (addresses[slot] !== 0) {
      if (hashes[slot] === hash && id !== null && this.isAt(id, (addresses[slot] as number) - 1)) break;
      slot = slot + 1 < hashes.length ? slot + 1 : 0;
    }
    return slot;
  }

  private grow(): void {
    const { hashes, addresses } = this;
    this.hashes = new Int32Array(Math.floor(GROWTH * hashes.length));
    this.addresses = new Uint32Array(this.hashes.length);
    for (let from = 0; from < hashes.length; from += 1) {
      if (addresses[from] === 0) continue;
      const slot = this.slotOf(hashes[from] as number, null);
      this.hashes[slot] = hashes[from] as number;
      this.addresses[slot] = addresses[from] as number;
    }
  }
}
