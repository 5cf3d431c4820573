import { long } from "../../support/long.js";
import { describeOnPosix } from "../../support/platform.js";
import { needing } from "../../support/skipping.js";
import { isInstalled, isSetUp, problemWith, shellCommandsOf } from "./commands.js";
import { EXAMPLE_CLIENTS } from "./example-clients.js";
import { patternOf, programsOf, readDocuments, type Program } from "./markdown.js";
import { readExamples, startAll } from "./programs.js";
import { Terminal } from "./terminal.js";
import { openUserProject, type UserProject } from "./user-project.js";

const documents = readDocuments().map((document) => ({
  path: document.path,
  programs: programsOf(document),
  commands: shellCommandsOf(document),
}));
/** The steps of the tutorial build on each other, so they have a test of their own. */
const otherDocuments = documents.filter(({ path }) => path !== "docs/getting-started.md");
const programs = [...documents.flatMap((document) => document.programs), ...readExamples()];
const sessions = otherDocuments
  .map(({ path, commands }) => ({ path, commands: commands.filter(({ line }) => !isSetUp(line)) }))
  .filter(({ commands }) => commands.length > 0);

/** The three nodes of `npm start`. Documents use them without starting them. */
const PEERS = "a=127.0.0.1:7101/8101,b=127.0.0.1:7102/8102,c=127.0.0.1:7103/8103";
const LOCAL_CLUSTER = ["a", "b", "c"].map(
  (id, i) =>
    `npx rxraft serve --id ${id} --peers ${PEERS} --http 127.0.0.1:${8101 + i} --trust-loopback --data ./data/${id}`,
);

long(describeOnPosix)("the examples of the documentation", () => {
  let project: UserProject;
  let outputs: ReadonlyMap<Program, Promise<readonly string[]>>;
  beforeAll(async () => {
    project = await openUserProject(programs);
    outputs = startAll(programs, (program) => project.execute(program, EXAMPLE_CLIENTS[program.name]));
  });
  afterAll(() => project.dispose());

  it("type-check against the built package", () => {
    expect(project.compilerErrors).toEqual([]);
  });

  it.each(programs)("print the documented output: $name", async (program) => {
    for (const printed of (await outputs.get(program)) ?? []) expect(printed).toMatch(patternOf(program.output ?? "…"));
  });

  // These report as skipped what this machine can't run.
  for (const { path } of sessions.filter(({ commands }) => !commands.every(isInstalled)))
    needing("curl and OpenSSL 3", false, it)(`run without errors as shell commands: ${path}`, () => undefined);

  it.each(sessions.filter(({ commands }) => commands.every(isInstalled)))(
    "run without errors as shell commands: $path",
    async ({ commands }) => {
      const terminal = new Terminal(project);
      try {
        if (commands.find(({ line }) => line.startsWith("npx rxraft"))?.line.includes(" serve ") !== true)
          for (const server of LOCAL_CLUSTER) await terminal.run(server);
        await terminal.whenServing();
        for (const { line, output } of commands) {
          const printed = await terminal.run(line);
          if (output !== null) expect(printed).toMatch(patternOf(output));
        }
      } finally {
        await terminal.close();
      }
    },
  );
});

describe("the set-up commands of the documentation", () => {
  const lines = documents
    .flatMap(({ commands }) => commands)
    .map(({ line }) => line)
    .filter(isSetUp);
  it.each([...new Set(lines)])("exist: %s", async (line) => expect(await problemWith(line)).toBeNull());
});
