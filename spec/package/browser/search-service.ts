/** The members behind search-page.tsx. A token is the name of its user. */
import type { RequestListener } from "node:http";
import { join } from "node:path";
import { buildSync } from "esbuild";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import type { List } from "../../support/served-store.js";

export function openSearchCluster(ids: readonly string[]) {
  return openTestStores({
    ids,
    initial: [] as List,
    reducer: (words: List, word: string): List => [...words, word],
    queries: {
      search: ({ state, user }: { state: List; user: string }, { text }: { text: string }) =>
        `${user} finds [${state.filter((word) => word.startsWith(text)).join()}]`,
    },
  });
}

type Member = Awaited<ReturnType<typeof openSearchCluster>>["members"][number];

export function searchHandler(member: Member) {
  return storeHandler(member, {
    authorize: ({ headers }) => ({
      user: String(headers.authorization?.split(" ")[1]),
      view: (words) => words.length,
      queries: (_name, argument) => !JSON.stringify(argument).includes("secret"),
    }),
    basePath: "/store",
  });
}

/** Serves the store, and the page at `/store/page`. StrictMode works only in React's build for development. */
export function searchService(member: Member): RequestListener {
  const handler = searchHandler(member);
  return (request, response) => {
    if (request.url?.endsWith("/page") === true)
      response.setHeader("Content-Type", "text/html").end('<script type="module" src="page.js"></script>');
    else if (request.url?.endsWith("/page.js") === true)
      response.setHeader("Content-Type", "text/javascript").end(bundledPage());
    else handler(request, response);
  };
}

function bundledPage(): string | undefined {
  const entryPoints = [join(__dirname, "search-page.tsx")];
  return buildSync({ entryPoints, bundle: true, format: "esm", jsx: "automatic", write: false }).outputFiles[0]?.text;
}
