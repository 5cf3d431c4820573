import { BUDGETS } from "./areas/budgets.js";
import { CLIENTS } from "./areas/clients.js";
import { COMPARISON } from "./areas/comparison.js";
import { DASHBOARD } from "./areas/dashboard.js";
import { EVENTS } from "./areas/events.js";
import { FILES } from "./areas/files.js";
import { JOBS } from "./areas/jobs.js";
import { KEY_VALUE } from "./areas/key-value.js";
import { LOCKS } from "./areas/locks.js";
import { MIGRATIONS } from "./areas/migrations.js";
import { PIPES } from "./areas/pipes.js";
import { SQL } from "./areas/sql.js";
import { STORES } from "./areas/stores.js";
import { TIMERS } from "./areas/timers.js";
import type { Case } from "./rig.js";

const AREAS: Readonly<Record<string, readonly Case[]>> = {
  stores: STORES,
  comparison: COMPARISON,
  sql: SQL,
  migrations: MIGRATIONS,
  clients: CLIENTS,
  locks: LOCKS,
  timers: TIMERS,
  jobs: JOBS,
  pipes: PIPES,
  events: EVENTS,
  dashboard: DASHBOARD,
  files: FILES,
  "key-value": KEY_VALUE,
  budgets: BUDGETS,
};
const CASES = Object.values(AREAS).flat();

/**
 * @param names of cases or of areas. Without any, all cases are selected.
 * @throws {Error} that lists the names, if one is unknown.
 */
export function selectCases(names: readonly string[]): readonly Case[] {
  return names.length === 0 ? CASES : [...new Set(names.flatMap(casesNamed))];
}

function casesNamed(name: string): readonly Case[] {
  const cases = Object.hasOwn(AREAS, name) ? AREAS[name] : CASES.filter((each) => each.name === name);
  if (cases !== undefined && cases.length > 0) return cases;
  const lines = Object.entries(AREAS).map(([area, all]) => `  ${area}: ${all.map((each) => each.name).join(" ")}`);
  throw new Error(`there is no case or area "${name}"; the areas and their cases are\n${lines.join("\n")}`);
}

export function usualSizeOf({ size, maxSize = Infinity }: Case, scale: number): number {
  return Math.min(Math.ceil(size * scale), maxSize);
}
