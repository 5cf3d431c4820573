// Jest runs this before each test file. A busy machine can make any query slow, and the warning and its event would fail
// tests of other things. A file that tests the warning, on a virtual clock, calls `jest.unmock` for this module.
import type * as Runner from "../../lib/store/queries/runner.js";
import type * as Slow from "../../lib/sqlite/statements/slow-statements.js";

jest.mock("../../lib/store/queries/runner.js", () => {
  const actual = jest.requireActual<typeof Runner>("../../lib/store/queries/runner.js");
  class QueryRunner extends actual.QueryRunner {
    constructor(...[queries, contextOf, , ...others]: ConstructorParameters<typeof actual.QueryRunner>) {
      super(queries, contextOf, { now: () => 0 }, ...others);
    }
  }
  return { ...actual, QueryRunner };
});

// Statements of SQL are timed only on a clock that has `timesStatements`.
jest.mock("../../lib/sqlite/statements/slow-statements.js", () => {
  const actual = jest.requireActual<typeof Slow>("../../lib/sqlite/statements/slow-statements.js");
  class SlowStatements extends actual.SlowStatements {
    override reportTo(...[node]: Parameters<Slow.SlowStatements["reportTo"]>): void {
      if (Reflect.get(node.clock, "timesStatements") === true) super.reportTo(node);
    }
  }
  return { SlowStatements };
});
