import sortedBtree from "sorted-btree";

/** The package is CommonJS. Node.js imports its `exports` as the default, and most bundlers the class. */
export const BTree = "default" in sortedBtree ? sortedBtree.default : sortedBtree;

/** A map in the order of its keys. `clone()` is cheap, because both copies share their nodes until a write. */
export type SortedMap<K, V> = InstanceType<typeof BTree<K, V>>;
