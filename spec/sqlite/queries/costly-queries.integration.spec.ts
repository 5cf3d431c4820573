import { firstValueFrom, type Observable } from "rxjs";
import { catchWarnings } from "../../support/warnings.js";
import { scratchDirectories } from "../support.js";
import { PROGRAM } from "../databases.js";
import { VirtualDatabases } from "../virtual-databases.js";

jest.unmock("../../../lib/store/queries/runner.js"); // so that queries are timed

describe("a member whose followed query takes 40 ms", () => {
  const emptyDirectory = scratchDirectories();

  it.each([
    ["suggests pureQueries once under constant writes", false, 100, 1],
    ["says nothing if writes are rare", false, 500, 0],
    ["says nothing if it has pureQueries", true, 100, 0],
  ])("%s", async (_, pureQueries, pauseMs, expected) => {
    using warnings = catchWarnings(/RXRAFT_COSTLY_QUERIES.*pureQueries: true/);
    const cluster = new VirtualDatabases<typeof PROGRAM.transactions>();
    const program = { ...PROGRAM, pureQueries, queries: { costly: () => (cluster.computedMs += 40) } };
    await cluster.open(emptyDirectory, program);
    try {
      await cluster.advance(3_000);
      const [db] = cluster.byRole;
      const answers = (db as unknown as { follow(name: string): Observable<number> }).follow("costly");
      answers.subscribe();
      await cluster.drive(firstValueFrom(answers));
      for (let writes = 0; writes < 30; writes += 1) {
        await cluster.drive(db.run("add", "note"));
        await cluster.advance(pauseMs);
      }
      expect(cluster.computedMs).toBeGreaterThan(1_200);
      expect(warnings).toHaveLength(expected);
    } finally {
      await cluster.stop();
    }
  });
});
