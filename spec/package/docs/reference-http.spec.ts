/** docs/reference/http.md and metrics.md have every route and every metric that a member serves, and no other. */
import type { Routes } from "../../../lib/ops/http/handler.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import type { Inspector } from "../../../lib/ops/http/inspect/inspector.js";
import { inspectRoutes } from "../../../lib/ops/http/inspect/routes.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { HttpFixture } from "../../support/http-fixture.js";
import { codeIn, ReferencePage } from "./reference-page.js";

let http: HttpFixture;
beforeAll(async () => (http = await HttpFixture.open()));
afterAll(() => http.close());

describe("the page of routes", () => {
  const page = new ReferencePage("http.md");

  /** The requests under these headings, each as `GET /members for read`. */
  function listed(...headings: readonly string[]): string[] {
    return headings
      .flatMap((heading) => page.rows("request", heading))
      .flatMap(({ request, role }) => codeIn(request).map((each) => `${each} for ${codeIn(role)[0] ?? "none"}`))
      .toSorted();
  }

  function served(routes: Routes): string[] {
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

  it("has exactly the requests of opsHandler and of the key-value service, with their roles", () => {
    const belowStore = " /store/"; // the routes of storeHandler, which have a test of their own
    expect(listed("Health and metrics", "Status and events", "Administration", "Keys")).toEqual(
      served(http.service.ops.routes).filter((request) => !request.includes(belowStore)),
    );
  });

  it("has exactly the requests of `inspect: true`, with their roles", () => {
    expect(listed("Inspection")).toEqual(served(inspectRoutes({} as Inspector)));
  });

  it("has exactly the requests of storeHandler", async () => {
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
    expect(page.names("request", "Locks")).toEqual(requests.toSorted());
  });
});

it("the page of metrics has exactly the metrics of /metrics, with their types", async () => {
  const listed = new ReferencePage("metrics.md")
    .rows("name")
    .map(({ name, type }) => `${codeIn(name).join()} ${type?.split(" ")[0] ?? ""}`);
  expect(listed).toEqual((await http.service.ops.registry.metrics()).match(/(?<=# TYPE rxraft_)\w+ \w+/g));
});
