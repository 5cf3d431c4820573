/** docs/reference/http.md and metrics.md have every route and every metric that a member serves, and no other. */
import { HttpFixture } from "../../support/http-fixture.js";
import { codeIn, ReferencePage } from "./reference-page.js";
import { served, servedByStoreHandler, servedForInspection } from "./routes.js";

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

  it("has exactly the requests of opsHandler and of the key-value service, with their roles", () => {
    const belowStore = " /store/"; // the routes of storeHandler, which have a test of their own
    expect(listed("Health and metrics", "Status and events", "Administration", "Keys")).toEqual(
      served(http.service.ops.routes).filter((request) => !request.includes(belowStore)),
    );
  });

  it("has exactly the requests of `inspect: true`, with their roles", () => {
    expect(listed("Inspection")).toEqual(servedForInspection());
  });

  it("has exactly the requests of storeHandler", async () => {
    expect(page.names("request", "Locks")).toEqual(await servedByStoreHandler());
  });
});

it("the page of metrics has exactly the metrics of /metrics, with their types", async () => {
  const listed = new ReferencePage("metrics.md")
    .rows("name")
    .map(({ name, type }) => `${codeIn(name).join()} ${type?.split(" ")[0] ?? ""}`);
  expect(listed).toEqual((await http.service.ops.registry.metrics()).match(/(?<=# TYPE rxraft_)\w+ \w+/g));
});
