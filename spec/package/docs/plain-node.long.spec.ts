/** Follows "Three processes" of docs/watch/plain-node.md, as it is written there. */
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { defined } from "../../support/defined.js";
import { describeOnPosix } from "../../support/platform.js";
import { lineOf } from "../examples/copy.js";
import { blocksOf, patternOf, ROOT } from "./markdown.js";
import { TutorialReader } from "./tutorial-reader.js";
import { emptyProject } from "./user-project.js";

const PAGE = "docs/watch/plain-node.md";
const IDS = ["a", "b", "c"];

describeOnPosix("three plain nodes", () => {
  let project: string;
  let reader: TutorialReader;
  beforeAll(async () => {
    project = await emptyProject();
    reader = new TutorialReader(project, PAGE);
  });
  afterAll(async () => {
    await reader.close();
    rmSync(project, { recursive: true, force: true });
  });

  const run = (line: string) => reader.run({ line, output: null });
  const urlOf = (id: string) => `http://127.0.0.1:${8101 + IDS.indexOf(id)}`;
  const ready = (id: string) => run(`curl --fail --retry 30 --retry-delay 1 ${urlOf(id)}/readyz`);
  const survivors = () => IDS.filter((id) => id !== reader.leaderId);
  /** The page shows the output for the case that `a` has led, and `b` wins. */
  function shownOutput(at: number, winner = "b"): RegExp {
    const outputs = blocksOf(readFileSync(join(ROOT, PAGE), "utf8")).filter(({ language }) => language === "text");
    const lines = defined(outputs.at(at)).code.replaceAll(/^b\b|(?<=reach |place of |Unreachable )a\b/gm, (id) =>
      id === "a" ? reader.leaderId : winner,
    );
    return patternOf(`…\n${lines.replace(/\d+$/, "…").replaceAll("\n", "\n…\n")}\n…`);
  }

  it("elect a leader, and take a command", async () => {
    await reader.follow("Save the program");
    await reader.follow("Start three members");
    for (const id of IDS) await ready(id);
    expect(await reader.follow("Watch the cluster")).toContain("booked, 3 free");
  });

  it("show the election after the leader is killed, and keep the state", async () => {
    const before = new Map(IDS.map((id) => [id, reader.member(id).lines.length]));
    reader.leaderId = defined(reader.member("b").lines.findLast((line) => /^[abc] leads/.test(line))).charAt(0);
    await reader.follow("Kill the leader");
    const [survivor = ""] = survivors();
    const winner = (await lineOf(reader.member(survivor), /^[abc] leads/, before.get(survivor))).charAt(0);
    await lineOf(reader.member(winner), /^leaders so far/, before.get(winner));
    expect(`${reader.member(winner).lines.join("\n")}\n`).toMatch(shownOutput(-2, winner));
    expect(await run(`curl -X POST ${urlOf(survivor)}/book/7`)).toBe("refused, 3 free\n");
    expect(reader.unread).toEqual([]);
  });

  it("let the alerting program name the killed member, and nothing before that", async () => {
    const [headline, cause] = [await lineOf(reader.member("alerts"), /./), await lineOf(reader.member("alerts"), /^ /)];
    expect(`${headline}\n${cause}\n`).toMatch(shownOutput(-1));
  });

  it("take the killed member back, resolve the alert, and end cleanly at Ctrl-C", async () => {
    await run(`NODE_ID=${reader.leaderId} node --env-file=.env server.ts`);
    await ready(reader.leaderId);
    expect(await run(`curl -X POST ${urlOf(reader.leaderId)}/book/3`)).toBe("booked, 0 free\n");
    expect(await lineOf(reader.member("alerts"), /^resolved: memberUnreachable/)).toContain(` ${reader.leaderId}`);
    for (const id of IDS) {
      reader.member(id).process.kill("SIGINT");
      expect(await reader.member(id).ended).toMatchObject({ code: 0, stderr: "" });
    }
  });
});
