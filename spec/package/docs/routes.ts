import type { Routes } from "../../../lib/ops/http/handler.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import type { Inspector } from "../../../lib/ops/http/inspect/inspector.js";
import { inspectRoutes } from "../../../lib/ops/http/inspect/routes.js";
import { openTestStores } from "../../../lib/testing/index.js";

/** The requests of these routes, each as `GET /members for read`. */
export function served(routes: Routes): string[] {
  return Object.entries(routes)
    .flatMap(([path, resource]) =>
      ["GET", "PUT", "POST", "DELETE"]
        .filter((method) => method in resource)
        .map((method) => {
          const role = method === "GET" ? (resource.readBy ?? "read") : (resource.changedBy ?? "admin");
          return `${method} ${path} for ${resource.isPublic === true ? "none" : role}`;
        }),
    )
    .toSorted();
}

/** The requests that `inspect: true` adds, with their roles. */
export function servedForInspection(): string[] {
  return served(inspectRoutes({} as Inspector));
}

/** The requests of `storeHandler`, each as `PUT /locks`. */
export async function servedByStoreHandler(): Promise<string[]> {
  const cluster = await openTestStores({ reducer: (state: null) => state, initial: null, ids: ["a"] });
  const handler = storeHandler(cluster.member("a"), { authorize: () => "write" });
  const send = (method: string, path: string) => handler.fetch(new Request(`http://localhost${path}`, { method }));
  const { resources } = (await (await send("GET", "/")).json()) as { readonly resources: object };
  const requests: string[] = [];
  for (const path of Object.keys(resources)) {
    const refusal = await send("PATCH", path.replace("<name>", "n"));
    requests.push(...(refusal.headers.get("Allow") ?? "").split(", ").map((method) => `${method} ${path}`));
  }
  await cluster.close();
  return requests.toSorted();
}
