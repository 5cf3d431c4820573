import { once } from "node:events";
import { buildSync } from "esbuild";
import type { ReducerContext } from "../../../lib/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { ROOT } from "../docs/markdown.js";
import { describeInBrowser } from "../../support/browser.js";
import { describeWith } from "../../support/programs.js";
import { startProxy } from "../../support/proxies.js";
import { listen, when } from "../../support/served-store.js";

const SCRIPT = `
  import { fromEvent, switchMap } from "rxjs";
  import { connect } from "./lib/remote/client/index.ts";
  const [title, field, found] = document.querySelectorAll("h1, input, output");
  globalThis.start = async () => {
    globalThis.store = await connect("/store", { presence: "here" });
    store.state.subscribe(({ user, items }) => (title.textContent = user + ": " + items.length + " items"));
  };
  await start();
  fromEvent(field, "input")
    .pipe(switchMap(() => store.follow("search", field.value)))
    .subscribe((text) => (found.textContent = text));
  field.disabled = false;`;
const ITEMS = Array.from({ length: 5_000 }, (_, i) => `item ${i} of the catalogue, with its long description`);

type Online = readonly string[];
const PROGRAM = {
  context: true as const,
  initial: [] as Online,
  reducer(online: Online, action: string, { user, client, whenGone }: ReducerContext<string>): Online {
    if (action !== "here") return online.filter((each) => each !== action);
    whenGone(`tab/${client}`, user);
    return [...online, user];
  },
  queries: {
    search: ({ user }: { user: string }, text: string) => `${user} finds ${ITEMS.find((item) => item.includes(text))}`,
  },
};

const cleanUps: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanUp of cleanUps.splice(0).reverse()) await cleanUp();
});

describeWith("HAProxy", "behind HAProxy", () =>
  describeInBrowser("a search field", (openTab) => {
    it("follows 50 queries through a rolling restart and a change of login", async () => {
      const { cluster, members, sentBytes } = await startMembers();
      const url = await startProxy(
        "HAProxy",
        members.map((member) => member.url),
        (cleanUp) => cleanUps.push(cleanUp),
      );
      const tab = await openTab();
      const logIn = (value: string) => tab.context().addCookies([{ name: "user", value, url }]);
      await logIn("ann");
      await tab.goto(new URL("/page", url).href);
      await tab.getByText("ann: 5000 items").waitFor();
      let bytesOfLoads = sentBytes();
      const logInAgain = async (user: string) => {
        const before = sentBytes();
        await tab.evaluate("store.stop()");
        await logIn(user);
        await tab.evaluate("start()");
        bytesOfLoads += sentBytes() - before;
      };

      for (let query = 0; query < 50; query += 1) {
        const member = members[Math.floor(query / 15)];
        if (query % 15 === 3) await member?.stop();
        if (query % 15 === 8) await member?.start();
        if (query === 20) await logInAgain("bob");
        await tab.fill("input", `item ${query} `);
        await tab.getByText(`${query < 20 ? "ann" : "bob"} finds ${ITEMS[query]}`).waitFor();
      }

      expect(await tab.textContent("h1")).toBe("bob: 5000 items");
      expect(sentBytes() - bytesOfLoads).toBeLessThan(ITEMS.join().length);
      await when(cluster.member("a").state, (online) => online.join() === "bob");
    });
  }),
);

async function startMembers() {
  const cluster = await openTestStores(PROGRAM);
  cleanUps.push(() => cluster.close());
  const { outputFiles } = buildSync({
    stdin: { contents: SCRIPT, resolveDir: ROOT },
    bundle: true,
    format: "esm",
    write: false,
  });
  const html = `<!doctype html><link rel="icon" href="data:,"><h1></h1><input disabled> <output></output>
    <script type="module">${outputFiles[0]?.text}</script>`;
  const sockets: { readonly bytesWritten: number }[] = [];
  const serve = async (id: string) => {
    const newHandler = () =>
      storeHandler(cluster.member(id), {
        authorize({ headers }) {
          const user = String(headers.cookie).replace("user=", "");
          return { user, view: () => ({ user, items: ITEMS }), allow: true, queries: ["search"] };
        },
      });
    let handler = newHandler();
    const { server, url } = await listen(
      (request, response) => {
        if (request.url === "/page") response.writeHead(200, { "Content-Type": "text/html" }).end(html);
        else handler(request, response);
      },
      (cleanUp) => cleanUps.push(cleanUp),
    );
    server.on("connection", (socket) => sockets.push(socket));
    const { hostname, port } = new URL(url);
    return {
      url,
      async stop() {
        server.close().closeAllConnections();
        await cluster.stop(id);
      },
      async start() {
        await cluster.restart(id);
        handler = newHandler();
        await once(server.listen(Number(port), hostname), "listening");
      },
    };
  };
  const members = await Promise.all(["a", "b", "c"].map(serve));
  return { cluster, members, sentBytes: () => sockets.reduce((sum, { bytesWritten }) => sum + bytesWritten, 0) };
}
