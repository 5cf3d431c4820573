/** Finds the tables that work before a migration, and reject writes after it. Only trials ask. */
import { codeOf } from "../../base/driver.js";
import type { Definition } from "../../text/schema.js";
import type { TriedMigration } from "../../entries/effects.js";
import { failureOf } from "../../statements/recording.js";
import { type SchemaFault, schemaFaultsIn } from "./schema-faults.js";
import type { StatementRunner } from "../../statements/runner.js";

/** Make it before the migration runs. */
export class StoppedWrites {
  private readonly oldNames: ReadonlySet<string>;
  /** The tables that the migration may change, and all views, which may read them. */
  private readonly affected: readonly string[];
  private readonly oldFaults: ReadonlySet<string>;

  /** @param migrations all those of the program. */
  constructor(
    private readonly runner: StatementRunner,
    private readonly entry: TriedMigration,
    private readonly migrations: readonly string[],
    definitions: Definition[],
  ) {
    const text = entry.text.toLowerCase();
    this.affected = definitions
      .filter(({ type, name }) => type === "view" || text.includes(name.toLowerCase()))
      .map(({ table }) => table.toLowerCase());
    this.oldNames = new Set(definitions.map(({ name }) => name.toLowerCase()));
    this.oldFaults = new Set(schemaFaultsIn(runner.db, this.affected, definitions).map(({ key }) => key));
  }

  /**
   * Call it at the end of the trial: it runs the later migrations, which may have been written to mend this one. One
   * that fails mends nothing, and is refused in its turn.
   */
  check(): SchemaFault[] {
    let left = this.newFaults();
    for (const text of this.migrations.slice(this.entry.schema + 1)) {
      if (left.length === 0) break;
      try {
        this.runner.runScript(text, this.entry);
      } catch (error) {
        if (failureOf(error) === null && codeOf(error) !== "") throw error;
        break;
      }
      const keys = new Set(this.newFaults().map(({ key }) => key));
      left = left.filter(({ key }) => keys.has(key));
    }
    return left;
  }

  private newFaults(): SchemaFault[] {
    return schemaFaultsIn(this.runner.db, this.affected).filter(
      ({ key, table }) => this.oldNames.has(table.toLowerCase()) && !this.oldFaults.has(key),
    );
  }
}
