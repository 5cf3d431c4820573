const { openTestStores } = require("rxraft/testing");
const { checkService } = require("./service.cjs");

test.each(require("./entry-points.json"))("%s loads", (entryPoint) => {
  expect(Object.keys(require(entryPoint))).not.toEqual([]);
});

test("durable nodes run", () => checkService(require("rxraft")));

test("the test cluster runs with fake timers", async () => {
  jest.useFakeTimers();
  const cluster = await openTestStores({ reducer: (list, item) => [...list, item], initial: [] });
  const item = { at: new Date(0), bytes: Uint8Array.of(1) };
  await cluster.member("b").dispatch(item);
  expect(cluster.member("b").state.value).toEqual([item]);
  await cluster.close();
});
