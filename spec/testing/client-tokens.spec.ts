import { AccessError, type ReducerContext } from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";

test("a test client's function `grant` judges the token of each call", async () => {
  await using cluster = await openTestStores({
    context: true,
    initial: "",
    reducer: (_: string, text: string, { user }: ReducerContext<string>) => `${text} of ${user}`,
  });
  const store = await cluster.connect({
    grant: (user = "guest") =>
      user === "expired" ? null : { user, allow: true, view: (text) => `${text} for ${user}` },
  });
  await store.dispatch("tea", { token: "ann" });
  expect([await store.read({ token: "bob" }), store.state.value]).toEqual([
    "tea of ann for bob",
    "tea of ann for guest",
  ]);
  await expect(store.dispatch("gin", { token: "expired" })).rejects.toThrow(AccessError);
});
