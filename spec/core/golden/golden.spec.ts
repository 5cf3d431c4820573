import { join } from "node:path";
import { ELECTIONS } from "./elections.js";
import { GoldenFiles } from "./golden-files.js";
import { MEMBERSHIP } from "./membership.js";
import { READS } from "./reads.js";
import { REPLICATION } from "./replication.js";
import { transcriptOf } from "./script.js";
import { SNAPSHOTS } from "./snapshots.js";
import { TRANSFER } from "./transfer.js";

const SCRIPTS = [...ELECTIONS, ...REPLICATION, ...MEMBERSHIP, ...SNAPSHOTS, ...READS, ...TRANSFER];
const files = GoldenFiles.fromEnvironment(join(process.cwd(), "spec/core/golden"));

describe("the transcripts of the protocol", () => {
  test.each(SCRIPTS.map((script) => [script.name, script] as const))("%s", (name, script) => {
    const transcript = transcriptOf(script);
    expect(transcriptOf(script)).toBe(transcript); // a script always gives the same transcript
    files.check(name, transcript);
  });

  it("each belong to one script, and no two scripts have the same name", () => {
    const names = SCRIPTS.map(({ name }) => name);
    expect(new Set(names).size).toBe(names.length);
    files.checkStale(names);
  });
});
