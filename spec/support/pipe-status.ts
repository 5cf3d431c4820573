import type { PipeStatus } from "../../lib/index.js";

/** By default, the pipe has started, and is up to date. Its bound is 4 KiB. */
export function pipeStatus(name: string, fields: Partial<PipeStatus> = {}): PipeStatus {
  const numbers = { backlog: 0, backlogBytes: 0, maxBacklogBytes: 4096, ageMs: 0, missed: 0 };
  return { name, startIndex: 1, waitsFor: null, ...numbers, ...fields };
}

export function waitingPipe(name: string, waitsFor = "c is too old"): PipeStatus {
  return pipeStatus(name, { startIndex: null, waitsFor, maxBacklogBytes: 0 });
}
