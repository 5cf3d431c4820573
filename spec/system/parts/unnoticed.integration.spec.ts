/** The cells of the table that a node can't notice: the interface names the mistake, and the shipped suite catches it. */
import { readFileSync } from "node:fs";
import { MemoryDisk, MemoryStorage } from "../../../lib/node/storage/memory.js";
import { MemoryNetwork } from "../../../lib/node/transport/memory.js";
import { diskMachineSuite, stateMachineSuite, storageSuite, transportSuite } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { misbehave } from "./life.js";
import { DiskTally, ownStorage, ownTransport, type Sleep, Tally } from "./parts.js";
import type { Part, Row } from "./row.js";
import { ROWS } from "./rows.js";

type Change = <T extends object>(part: T) => T;

const fixture = { commands: [0, 300, 600, 1_000, 1, 301, 601, 1_001], queries: [null] };

const SUITES: Partial<Record<Part, (change: Change) => readonly { name: string; run(): Promise<void> }[]>> = {
  stateMachine: (change) => stateMachineSuite({ ...fixture, create: () => change(new Tally()) }),
  onDisk: (change) => diskMachineSuite({ ...fixture, create: (directory) => change(new DiskTally(directory)) }),
  storage: (change) =>
    storageSuite(() => {
      const disk = new MemoryDisk();
      const create = () => change(ownStorage(new MemoryStorage(disk), async () => undefined));
      return { create, crash: () => disk.crash(), dispose: () => undefined };
    }),
  transport: (change) =>
    transportSuite(() => {
      const network = new MemoryNetwork();
      return { create: () => change(ownTransport(network.transport())), addressOf: (id) => id };
    }),
};

const INTERFACES: Record<Part, readonly [file: string, name: string]> = {
  stateMachine: ["ports", "StateMachine"],
  onDisk: ["disk-machine", "DiskMachine"],
  codec: ["ports", "Codec"],
  storage: ["ports", "Storage"],
  transport: ["ports", "Transport"],
};

test.each(Object.keys(SUITES) as Part[])("a proper %s passes its suite", async (part) => {
  expect(await firstFailure(part, (proper) => proper)).toBeNull();
});

test.each(["stateMachine", "onDisk"] as const)(
  "the suite of a %s takes a generator that copies its state first",
  async (part) => {
    const row = defined(
      ROWS.find((each) => each.part === part && each.method === "snapshot" && each.how === "is a generator"),
    );
    expect(await failureWith(row)).toBeNull();
  },
);

for (const row of ROWS) {
  const { part, method, how, outcome } = row;
  if (outcome === "right" || !("unnoticed" in outcome)) continue;
  test(`${part}.${method} ${how}: the interface says so`, () => {
    expect(docCommentsOf(part, method)).toMatch(outcome.unnoticed);
  });
  if (part in SUITES)
    test(`${part}.${method} ${how}: the suite fails`, async () => {
      expect(await failureWith(row)).toEqual(expect.any(String));
    });
}

/** Work that a part leaves behind never runs, so nothing outlives the test. */
async function failureWith(row: Row): Promise<string | null> {
  const timers: NodeJS.Timeout[] = [];
  const sleep: Sleep = (ms) => new Promise((resolve) => timers.push(setTimeout(resolve, ms)));
  const unused = (): never => {
    throw new Error("a suite has no node");
  };
  const change: Change = (part) => (misbehave(row, part, { sleep, node: unused, propose: unused }), part);
  return await firstFailure(row.part, change).finally(() => timers.forEach(clearTimeout));
}

/** The name of the first case that fails. */
async function firstFailure(part: Part, change: Change): Promise<string | null> {
  for (const each of defined(SUITES[part])(change)) {
    const [{ status }] = await Promise.allSettled([each.run()]);
    if (status === "rejected") return each.name;
  }
  return null;
}

/** The comments of the interface and of its member, as one line. */
function docCommentsOf(part: Part, method: string): string {
  const [file, name] = INTERFACES[part];
  const source = readFileSync(`lib/base/${file}.ts`, "utf8");
  const start = source.search(new RegExp(`^export interface ${name}\\b(?:<| \\{)`, "m"));
  const member = start + source.slice(start).search(new RegExp(`^  (?:readonly )?${method}\\??[(:]`, "m"));
  const commentBefore = (end: number) => source.slice(source.lastIndexOf("/**", end), end);
  return `${commentBefore(start)} ${commentBefore(member)}`.replace(/\s*\n\s*\*\s*/g, " ");
}
