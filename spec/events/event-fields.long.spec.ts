import { join } from "node:path";
import ts from "typescript";
import type { RaftEvent } from "../../lib/core/events.js";
import { EVENT_SCENARIOS } from "../support/event-scenarios.js";
import { FIELD_SCENARIOS } from "../support/field-scenarios.js";

/** Every field of every kind of event, as `Kind.field`, from the type `EventBodies`. */
function declaredFields(): string[] {
  const path = join(__dirname, "../../lib/core/events.ts");
  const program = ts.createProgram([path], { module: ts.ModuleKind.NodeNext, lib: ["lib.es5.d.ts"], types: [] });
  const checker = program.getTypeChecker();
  const interfaces = program.getSourceFile(path)?.statements.filter(ts.isInterfaceDeclaration);
  return (interfaces?.find(({ name }) => name.text === "EventBodies")?.members ?? []).flatMap((kind) =>
    checker.getPropertiesOfType(checker.getTypeAtLocation(kind)).map(({ name }) => `${kind.name?.getText()}.${name}`),
  );
}

/** False for what a forgotten field would hold: null, false, 0, "", or an array or object with only such values. */
function isReal(value: unknown): boolean {
  return typeof value === "object" && value !== null ? Object.values(value).some(isReal) : Boolean(value);
}

/** These need the compiled driver, so the tests in spec/sqlite check each of their fields. */
const OF_SQLITE = [
  "StatesDiffer.sqliteConflict",
  "TimersNotMigrated.version",
  "TimersNotMigrated.count",
  "TimersNotMigrated.message",
  "ChangedOver.index",
  "TransactionDiverged.index",
  "TransactionDiverged.message",
  "SqliteVersionsChanged.message",
  "SqliteVersionsChanged.isConflict",
  "StorageFull.isOnlyGrowthRefused",
  "StorageMeasured.databaseBytes",
  "StorageMeasured.isLogFull",
  "StorageMeasured.isGrowthRefused",
  "StorageMeasured.isApplyBlocked",
];

/** If this fails for a new field, add a run that fills it: to `EVENT_SCENARIOS`, or to `FIELD_SCENARIOS`. */
test("every field of every event takes a real value in some run", async () => {
  const warnings = jest.spyOn(process, "emitWarning").mockImplementation(); // one node has an open port
  const unfilled = new Set(declaredFields());
  expect(unfilled).toContain("NewLeader.previousLeaderId");
  for (const play of Object.values<() => Promise<RaftEvent[]>>({ ...EVENT_SCENARIOS, ...FIELD_SCENARIOS }))
    for (const event of await play())
      for (const [field, value] of Object.entries(event)) if (isReal(value)) unfilled.delete(`${event.type}.${field}`);
  warnings.mockRestore();
  expect([...unfilled]).toEqual(OF_SQLITE);
});
