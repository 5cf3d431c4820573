import { needing } from "./skipping.js";

/*
 * For tests that need what Windows lacks: `sh`, `mkfifo`, symbolic links without privileges, or a signal that another
 * process sends and the receiver handles. Jest reports them as skipped there.
 */
const isPosix = process.platform !== "win32";

export const itOnPosix = needing("a POSIX system", isPosix, it);
export const describeOnPosix = needing("a POSIX system", isPosix, describe);
