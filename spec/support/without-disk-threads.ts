import { Disk, POOL } from "../../lib/node/storage/file/disk.js";

// After this import, every `FileStorage` makes the same calls through `node:fs/promises`, which a test can mock. Tests
// that open many stores use this too, because a thread takes about 30 ms to start. Child processes are not affected.
Disk.prototype.thread = () => POOL;
