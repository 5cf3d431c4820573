import { firstValueFrom, type Observable, of, throwError } from "rxjs";
import type { ApplicationOverview } from "../../lib/coordination/overview.js";
import { type Application, askForApplication } from "../../lib/dashboard/application.js";
import { Refusal } from "../../lib/watch/node-client.js";

const NONE = { items: [], total: 0 };

function report(node: string, index: number, lists: Partial<ApplicationOverview> | null): Observable<unknown> {
  return of({ node, index, application: lists && { locks: NONE, schedules: NONE, clients: NONE, ...lists } });
}

function ask(answers: Readonly<Record<string, Observable<unknown> | null>>): Promise<Application | null> {
  const members = Object.entries(answers).map(([node, answer]) => [node, answer && { get: () => answer }] as const);
  return firstValueFrom(askForApplication(new Map(members), ""));
}

describe("the application of a cluster", () => {
  it("has the locks of the member that has applied most, and the clients and next slots of all members", async () => {
    const clients = { items: [{ owner: "a page", user: "ann", hasStream: true, count: 2 }], total: 2 };
    const schedule = { name: "report", lastSlot: 1, attempt: 0, runner: null };
    const schedules = (nextSlot: number | null) => ({ items: [{ ...schedule, nextSlot }], total: 1 });
    const application = await ask({
      a: report("a", 5, { locks: { items: [], total: 5 }, clients, schedules: schedules(9) }),
      b: report("b", 6, { locks: { items: [], total: 6 }, clients, schedules: schedules(null) }),
    });
    expect(application).toMatchObject({
      locks: { total: 6 },
      schedules: schedules(9),
      clients: { items: [{ node: "a" }, { node: "b" }], total: 4 },
    });
  });

  it("tells older members from those that don't answer, or answer something else", async () => {
    const application = await ask({
      a: report("a", 1, {}),
      b: throwError(() => new Refusal("there is no resource", 404)),
      c: throwError(() => new Error("timeout")),
      d: null,
      e: of({ node: "e", application: {} }),
      f: report("a", 1, {}),
    });
    expect(application).toMatchObject({ older: ["b"], silent: ["c", "d", "e", "f"] });
  });

  it("is null if no member has locks", async () => {
    expect([await ask({}), await ask({ a: report("a", 1, null), b: null })]).toEqual([null, null]);
  });
});
