// Prints the CPU time of reports with date functions, over that in plain SQLite. Both take turns in this process.
import Database from "better-sqlite3";
import { FOLLOWED } from "../../../lib/sqlite/statements/reading.js";
import { execute } from "../../../lib/sqlite/statements/execute.js";
import { StatementRunner } from "../../../lib/sqlite/statements/runner.js";

const ROUNDS = 7;
const ORDERS = `
  CREATE TABLE orders AS
  WITH RECURSIVE n(seconds) AS (SELECT 1700000000 UNION ALL SELECT seconds + 997 FROM n LIMIT 100000)
  SELECT seconds, datetime(seconds, 'unixepoch') AS at FROM n`;
const CALLS = [
  "date(at)",
  "time(at)",
  "datetime(at)",
  "julianday(at)",
  "unixepoch(at)",
  "strftime('%Y-%m', at)",
  "strftime('%Y-%m-%d %H:%M', at)",
  "date(seconds, 'unixepoch')",
  "date(at, 'start of month')",
  "datetime(at, '+2 hours')",
  "date(at, 'weekday 0', '-6 days')",
  "date(at, 'localtime')",
  "date(at, '+1.5 days')",
  "timediff(at, '2020-01-01')",
];

const plain = new Database(":memory:").exec(ORDERS);
const runner = new StatementRunner(new Database(":memory:").exec(ORDERS), plain);

function cpuTimeOf(db: Database.Database, call: string): number {
  const before = process.cpuUsage();
  runner.read(FOLLOWED, () => execute(db.prepare(`SELECT count(*) FROM orders WHERE ${call} = '2024-03-03'`), []));
  const { user, system } = process.cpuUsage(before);
  return user + system;
}

for (const call of CALLS) {
  const ratios = Array.from({ length: ROUNDS }, () => cpuTimeOf(runner.db, call) / cpuTimeOf(plain, call));
  console.log(`${ratios.sort((a, b) => a - b)[ROUNDS >> 1]?.toFixed(1)}\t${call}`);
}
