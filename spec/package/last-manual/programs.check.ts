/** The whole programs of the last release's manual, and its files `examples/*.ts`, compile and print what it says. */
import { defined } from "../../support/defined.js";
import { EXAMPLE_CLIENTS } from "../docs/example-clients.js";
import { patternOf, type Program, programsOf } from "../docs/markdown.js";
import { readExamples, startAll } from "../docs/programs.js";
import { openUserProject, type UserProject } from "../docs/user-project.js";
import { breaksOf, itHolds, pathOf } from "./cases.js";
import { MANUAL_ROOT, readManual } from "./manual.js";

const programs = [...readManual().flatMap(programsOf), ...readExamples(MANUAL_ROOT)];
const caseOf = ({ name }: Program): string => pathOf("program", name);

let project: UserProject;
let checks: ReadonlyMap<Program, Promise<void>>;
beforeAll(async () => {
  project = await openUserProject(programs);
  checks = startAll(programs, check);
});
afterAll(async () => {
  await Promise.allSettled(checks.values());
  project.dispose();
});

for (const program of programs) itHolds(caseOf(program), () => defined(checks.get(program)));

it("the compiler finds no error outside the programs", () => {
  const firstLines = project.compilerErrors.filter((line) => !line.startsWith(" "));
  expect(firstLines).toHaveLength(programs.flatMap((program) => project.compilerErrorsOf(program)).length);
});

it("every program in breaks.ts is one of the manual", () => {
  expect(programs.map(caseOf)).toEqual(expect.arrayContaining(breaksOf("program")));
});

async function check(program: Program): Promise<void> {
  expect(project.compilerErrorsOf(program)).toEqual([]);
  for (const printed of await project.execute(program, EXAMPLE_CLIENTS[program.name]))
    expect(printed).toMatch(patternOf(program.output ?? "…"));
}
