/** Each method of the application's parts, with each ordinary misbehaviour, in each way to open a node. */
import { long } from "../../support/long.js";
import { releasePorts } from "../../support/ports.js";
import { live } from "./life.js";
import type { Row } from "./row.js";
import { ROWS } from "./rows.js";
import { REAL_WAYS, VIRTUAL_WAYS, type Way } from "./ways.js";

afterEach(releasePorts);

for (const row of ROWS) {
  const { part, method, how, outcome } = row;
  if (outcome !== "right" && "unnoticed" in outcome) continue; // see unnoticed.integration.spec.ts
  for (const way of row.takesLong === true ? VIRTUAL_WAYS : [...VIRTUAL_WAYS, ...REAL_WAYS]) {
    const define = isInTheGate(row, way) ? test : long(test);
    if (fits(row, way)) define(`${part}.${method} ${how}: ${way.name}`, () => check(row, way));
  }
}

/** Each row has the two virtual ways that differ the most. One row also has a real thread. */
function isInTheGate({ part, method, how }: Row, way: Way): boolean {
  if (way === REAL_WAYS[1]) return `${part}.${method} ${how}` === "stateMachine.snapshot is a generator";
  if (how === "has pages that never end") return part === "stateMachine" && way === VIRTUAL_WAYS[0]; // takes seconds
  return way === VIRTUAL_WAYS[0] || way === VIRTUAL_WAYS.at(-1);
}

function fits({ part, needsSessions = false }: Row, { takesAdapters, hasSessions }: Way): boolean {
  return (takesAdapters || (part !== "storage" && part !== "transport")) && (hasSessions || !needsSessions);
}

async function check(row: Row, way: Way): Promise<void> {
  const outcome = (way.hasSessions ? row.withSessions : undefined) ?? row.outcome;
  const report = await live({ ...row, outcome }, way);
  if (outcome === "right") expect(report).toEqual({ told: [], wrongStates: [], cutShortAt: null });
  else if ("told" in outcome)
    expect(report).toMatchObject({
      told: expect.arrayContaining([expect.stringMatching(outcome.told)]),
      wrongStates: [],
    });
}
