import type { Writable } from "node:stream";
import { printable } from "../base/printable.js";
import type { RaftEvent } from "../core/events.js";
import { describeEvent, type Severity, severityOf } from "../events/text.js";
import { clockTime, eventLine } from "./event-line.js";
import { plainStyle } from "./terminal.js";

/** The log of `rxraft serve`. */
export interface Log extends Record<Exclude<Severity, "debug">, (message: string, fields?: LogFields) => void> {
  /** Logs an event, unless its severity is `debug`. */
  event(event: RaftEvent): void;
}

type LogFields = Readonly<Record<string, unknown>>;
export type LogFormat = "json" | "text";

/** If more than this many bytes are waiting for a slow reader of the log, new lines are dropped. */
const MAX_WAITING_BYTES = 1024 * 1024;

/**
 * Writes a line for each message: JSON for programs, `time  level  message field=value …` for people.
 *
 * A logging failure must not stop the node, so lines are dropped while the output is full, closed or blocked. Once the
 * output works again, a warning reports how many lines were lost.
 */
export function createLog(output: Writable, format: LogFormat, wallTime: () => number): Log {
  let lostLines = 0;
  output.on("error", () => undefined); // `write` below handles errors in its callback

  const lineOf = (level: Severity, message: string, fields: LogFields = {}): string => {
    const time = wallTime();
    if (format === "json") return JSON.stringify({ time: new Date(time).toISOString(), level, message, ...fields });
    const texts = Object.entries(fields).map(
      ([name, value]) => ` ${name}=${typeof value === "string" ? value : JSON.stringify(value)}`,
    );
    return `${clockTime(time)}  ${level.padEnd(5)}  ${message}${texts.join("")}`;
  };
  const write = (line: string): void => {
    if (output.writableLength > MAX_WAITING_BYTES) return void (lostLines += 1);
    const lines = lostLines;
    lostLines = 0;
    const warning =
      lines === 0 ? "" : `${lineOf("warn", "some log lines could not be written and were lost", { lines })}\n`;
    output.write(`${warning}${printable(line)}\n`, (error) => {
      if (error) lostLines += lines + 1;
    });
  };
  return {
    event: (event) => {
      const level = severityOf(event);
      if (level === "debug") return;
      if (format === "json") write(lineOf(level, event.type, { description: describeEvent(event), event }));
      else write(eventLine(event, [event.nodeId], plainStyle));
    },
    info: (message, fields) => write(lineOf("info", message, fields)),
    warn: (message, fields) => write(lineOf("warn", message, fields)),
    error: (message, fields) => write(lineOf("error", message, fields)),
  };
}
