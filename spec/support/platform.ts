/*
 * For tests that need what Windows lacks: `sh`, `mkfifo`, symbolic links without privileges, or a signal that another
 * process sends and the receiver handles. Jest reports them as skipped there.
 */
const isPosix = process.platform !== "win32";

export const itOnPosix = isPosix ? it : it.skip;
export const describeOnPosix = isPosix ? describe : describe.skip;
