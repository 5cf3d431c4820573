import { compileFunction } from "node:vm";
import { transformSync } from "esbuild";
import * as client from "../../../lib/remote/client/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { readDocuments } from "./markdown.js";

type Submit = (order: string) => Promise<unknown>;
type Dispatch = (order: string, options: { key: string }) => Promise<unknown>;

const block = defined(
  readDocuments()
    .flatMap(({ blocks }) => blocks)
    .find(({ note }) => note === "step: idempotency key"),
);
const { code } = transformSync(block.code, { loader: "ts", format: "cjs" });

/** Runs the manual's code afresh, as a reload does. Only `items` survives. */
function loadPage(items: Map<string, string>, dispatch: Dispatch): Submit {
  const sessionStorage = {
    getItem: items.get.bind(items),
    setItem: items.set.bind(items),
    removeItem: items.delete.bind(items),
  };
  const page = compileFunction(`${code}; return submit`, ["require", "store", "sessionStorage"]) as (
    ...globals: unknown[]
  ) => Submit;
  return page(() => client, { dispatch }, sessionStorage);
}

function reducer(orders: readonly string[], order: string): readonly string[] {
  if (order === "") throw new Error("empty");
  return [...orders, order];
}

it("the manual's idempotency key survives a reload, and is replaced once its call is settled", async () => {
  await using cluster = await openTestStores({ reducer, initial: [], ids: ["a"] });
  const [before, after] = [await cluster.connect(), await cluster.connect()];
  const items = new Map<string, string>();
  const lost = new Error("the answer is lost");
  const submitInVain = loadPage(items, (...call) => before.dispatch(...call).then(() => Promise.reject(lost)));
  const submit = loadPage(items, (...call) => after.dispatch(...call));

  await expect(submitInVain("tea")).rejects.toBe(lost);
  await submit("tea");
  await expect(submit("")).rejects.toThrow(client.ActionRefusedError);
  await expect(submitInVain("milk")).rejects.toBe(lost);
  await expect(submit("cake")).rejects.toThrow(client.KeyReusedError);
  await submit("cake");
  expect(await after.read()).toEqual(["tea", "milk", "cake"]);
});
