import { Child } from "../../support/child.js";
import { defined } from "../../support/defined.js";
import { type Command, isInstalled } from "./commands.js";
import type { Program } from "./markdown.js";
import type { UserProject } from "./user-project.js";

/** Follows docs/getting-started.md: starts the processes, runs the commands, kills the leader, and stops the others. */
export async function followGettingStarted(
  project: UserProject,
  program: Program,
  commands: readonly Command[],
): Promise<void> {
  const directory = project.emptyDirectory();
  const start = (line: string): Child => {
    const command = line
      .replace("npx tsx service.ts &", `"${process.execPath}" "${project.scriptOf(program)}"`)
      .replace("npx rxraft", `"${process.execPath}" "${project.rxraft}"`);
    return new Child("sh", ["-c", `cd "${directory}" && exec env NO_COLOR=1 RXRAFT_TOKEN=0123456789abcdef ${command}`]);
  };
  const lines = commands.filter(isInstalled).map(({ line }) => line);
  const nodes = lines.filter((line) => line.startsWith("NODE_ID=")).map(start);
  try {
    await Promise.all(nodes.map((node) => node.printed(1)));
    const endpoints = nodes.map((node) => defined(node.lines[0]?.split(" at ")[1]));
    const run = async (line: string): Promise<string> => {
      const command = line.replaceAll(/127\.0\.0\.1:(\d+)/g, (_, port) => defined(endpoints[Number(port) - 8101]));
      // A follower may become ready a moment after the job has started.
      const end = await start(command.replace(/^curl/, "curl --retry 5")).ended;
      expect(end).toMatchObject({ code: 0 });
      return end.lines.join("\n");
    };
    const status = defined(lines.find((line) => line.startsWith("npx rxraft status")));

    const leader = await firstToRunTheJob(nodes);
    for (const line of lines) if (line.startsWith("curl")) await run(line);
    expect(await run(status)).toMatch(/^a .* yes\nb .* yes\nc .* yes$/m);

    await leader.kill();
    const others = nodes.filter((node) => node !== leader);
    expect(roundOf(await firstToRunTheJob(others))).toBeGreaterThan(roundOf(leader));
    expect(await run(status)).toContain("no: ECONNREFUSED");

    for (const node of others) {
      node.process.kill("SIGTERM");
      expect(await node.ended).toMatchObject({ code: 0 });
    }
  } finally {
    await Promise.all(nodes.map((node) => node.kill()));
  }
}

function firstToRunTheJob(nodes: readonly Child[]): Promise<Child> {
  return Promise.race(nodes.map((node) => node.printed(2).then(() => node)));
}

function roundOf({ lines }: Child): number {
  return Number(lines[1]?.split(" runs round ")[1]);
}
