import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import type { Program } from "./orders.js";

export type Process = Pick<Program, "pid">;

/** `/proc` counts CPU time in this unit. */
const TICK_MS = 10;

/** The CPU time that all threads of these programs have used. Needs Linux. */
export function cpuMs(programs: readonly Process[]): number {
  const ticks = programs.flatMap(({ pid }) => readFileSync(`/proc/${pid}/stat`, "utf8").split(" ").slice(13, 15));
  return TICK_MS * ticks.reduce((sum, each) => sum + Number(each), 0);
}

/** The CPU time that all threads of this process have used. */
export function ownCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

/** The CPU time of this process's children that have ended. Needs Linux. */
export function endedChildrenCpuMs(): number {
  const ticks = readFileSync("/proc/self/stat", "utf8").split(" ").slice(15, 17);
  return TICK_MS * ticks.reduce((sum, each) => sum + Number(each), 0);
}

export function residentMiB(programs: readonly Process[]): number {
  const pids = programs.map(({ pid }) => pid).join(",");
  const kibibytes = execFileSync("ps", ["-o", "rss=", "-p", pids], { encoding: "utf8" }).trim().split("\n").map(Number);
  return kibibytes.reduce((sum, each) => sum + each, 0) / 1024;
}

/** The most resident memory that a program has had since its start, or since the last call. Needs Linux. */
export function takePeakMiB({ pid }: Process): number {
  const kibibytes = /^VmHWM:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1];
  writeFileSync(`/proc/${pid}/clear_refs`, "5");
  return Number(kibibytes) / 1024;
}
