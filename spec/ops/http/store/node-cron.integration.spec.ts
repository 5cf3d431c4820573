import { createTask } from "node-cron";
import { cronCoordinator } from "../../../../lib/remote/client/index.js";
import { ServedList } from "../../../support/served-store.js";

it("node-cron runs each fire on one of several replicas, and skips it on the others", async () => {
  await using served = await ServedList.open(["a", "b", "c"]);
  const urls = await Promise.all(served.cluster.members.map(async (member) => (await served.serve({}, member)).url));
  const stores = [served.member, ...(await Promise.all(urls.map((url) => served.connect(url, { state: false }))))];
  /** What the replicas have done, by the time of the fire. */
  const fires = new Map<number, string[]>();
  const complete = (): string[][] => [...fires.values()].filter(({ length }) => length === stores.length);

  await new Promise<void>((resolve) => {
    const note = (date: Date, outcome: string): void => {
      fires.set(date.getTime(), [...(fires.get(date.getTime()) ?? []), outcome].toSorted());
      if (complete().length === 2) resolve();
    };
    for (const store of stores) {
      const options = { name: "mail: daily", distributed: true, runCoordinator: cronCoordinator(store) };
      const task = createTask("* * * * * *", ({ date }) => note(date, "ran"), options);
      task.on("execution:skipped", ({ date, reason }) => note(date, String(reason)));
      served.atEnd(() => task.destroy());
      void task.start();
    }
  });

  expect(complete()).toEqual(Array(2).fill(["not-elected", "not-elected", "not-elected", "ran"]));
});
