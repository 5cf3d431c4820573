import sortedBtree from "sorted-btree";

/** The package is CommonJS. Node.js imports its `exports` as the default, and most bundlers the class. */
export const BTree = "default" in sortedBtree ? sortedBtree.default : sortedBtree;
