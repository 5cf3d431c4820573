/** The last release's examples that have a folder compile, start, and do their work. */
import { cpSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { connect } from "../../../lib/remote/client/index.js";
import { defined } from "../../support/defined.js";
import { compile, emptyProject } from "../docs/user-project.js";
import { type Copy, lineOf, useCopyOf } from "../examples/copy.js";
import { breaksOf, itHolds, pathOf } from "./cases.js";
import { MANUAL_ROOT } from "./manual.js";

const EXAMPLES = join(MANUAL_ROOT, "examples");
const FOR_PAGES = { jsx: "react-jsx", lib: ["ES2023", "ESNext.Disposable", "DOM"] };

const USES: Readonly<Record<string, (copy: Copy) => Promise<void>>> = {
  "autoscaled-job": runJobs,
  orders: placeOrder,
  pm2: drawTickets,
  todo: addTodo,
};

let compilerErrors: string[];
beforeAll(async () => {
  const project = await emptyProject();
  for (const folder of Object.keys(USES))
    cpSync(join(EXAMPLES, folder), join(project, "src", folder), { recursive: true });
  compilerErrors = (await compile(project, FOR_PAGES)).filter((line) => !line.startsWith(" "));
  rmSync(project, { recursive: true });
});

describe.each(Object.entries(USES))("examples/%s", (folder, use) => {
  const copy = useCopyOf(folder, { isCompiled: true, root: MANUAL_ROOT });
  itHolds(pathOf("folder", folder), async () => {
    // An error outside all examples counts for each.
    const others = Object.keys(USES).filter((other) => other !== folder);
    expect(compilerErrors.filter((error) => !others.some((other) => error.includes(`src/${other}/`)))).toEqual([]);
    await use(copy);
  });
});

it("every folder with TypeScript is used, and every folder in breaks.ts is one of them", () => {
  const files = readdirSync(EXAMPLES, { recursive: true, encoding: "utf8" });
  const folders = [...new Set(files.flatMap((path) => /^([^/]+)\/.+\.tsx?$/.exec(path)?.[1] ?? []))];
  expect(Object.keys(USES).toSorted()).toEqual(folders.toSorted());
  expect(folders.map((folder) => pathOf("folder", folder))).toEqual(expect.arrayContaining(breaksOf("folder")));
});

async function runJobs(copy: Copy): Promise<void> {
  await lineOf(copy.start("member.js"), /the store is at/);
  const replica = copy.start("replica.js");
  await lineOf(replica, /takes the outbox/);
  await lineOf(replica, /writes the report/);
  replica.process.kill("SIGTERM");
  expect(await replica.ended).toMatchObject({ code: 0, lines: expect.arrayContaining(["leaves the outbox"]) });
}

async function placeOrder(copy: Copy): Promise<void> {
  const origin = await startServer(copy);
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: '{"item":"teapot"}' };
  const placed = await fetch(`${origin}/orders`, request);
  expect(placed.status).toBe(201);
  const order = await fetch(origin + defined(placed.headers.get("location")));
  expect(await order.json()).toMatchObject({ item: "teapot" });
}

/** The workers share their port through `node:cluster`, as under pm2. */
async function drawTickets(copy: Copy): Promise<void> {
  const primary = `import cluster from "node:cluster";
    cluster.setupPrimary({ exec: "worker.js" });
    cluster.on("listening", (_worker, { port }) => console.log("listening on " + port)).on("exit", () => process.exit(1));
    for (const id of ["0", "1", "2"]) cluster.fork({ NODE_APP_INSTANCE: id });`;
  writeFileSync(join(copy.directory, "primary.js"), primary);
  const url = await copy.translate("http://127.0.0.1:8700");
  await lineOf(copy.start("primary.js"), new RegExp(`^listening on ${new URL(url).port}$`));
  for (const ticket of ["1\n", "2\n"]) expect(await (await fetch(url, { method: "POST" })).text()).toBe(ticket);
}

async function addTodo(copy: Copy): Promise<void> {
  const [origin] = await Promise.all(["a", "b", "c"].map((id) => startServer(copy, { NODE_ID: id })));
  await using store = await connect(`${origin}/todos`, { token: "ada", state: false, timeoutMs: 60_000 });
  await store.dispatch({ type: "add", text: "water the plants" });
  expect(await store.query("mine")).toMatchObject([{ text: "water the plants" }]);
}

/** Resolves with the origin of the server's page. */
async function startServer(copy: Copy, env?: NodeJS.ProcessEnv): Promise<string> {
  const line = await lineOf(copy.start("server.js", env), /the page is at/);
  return new URL(defined(/http\S+/.exec(line))[0]).origin;
}
