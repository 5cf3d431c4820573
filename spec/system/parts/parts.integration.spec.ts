/** Each method of the application's parts, with each ordinary misbehaviour, in each way to open a node. */
import { long } from "../../support/long.js";
import { releasePorts } from "../../support/ports.js";
import { live } from "./life.js";
import type { Row } from "./row.js";
import { ROWS } from "./rows.js";
import { REAL_WAYS, VIRTUAL_WAYS, type Way } from "./ways.js";

/** The gate runs only these rows with real files, sockets and threads. */
const IN_THE_GATE = ["stateMachine.snapshot is a generator"];

afterEach(releasePorts);

for (const row of ROWS) {
  const { part, method, how, outcome } = row;
  if (outcome !== "right" && "unnoticed" in outcome) continue; // see unnoticed.integration.spec.ts
  const name = `${part}.${method} ${how}`;
  for (const way of VIRTUAL_WAYS) if (fits(row, way)) test(`${name}: ${way.name}`, () => check(row, way));
  const inRealTime = IN_THE_GATE.includes(name) ? test : long(test);
  for (const way of REAL_WAYS)
    if (fits(row, way) && row.takesLong !== true) inRealTime(`${name}: ${way.name}`, () => check(row, way));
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
