/** Prints in whose async context the functions of a store run. */
import { AsyncLocalStorage } from "node:async_hooks";
import { openTestStores } from "rxraft/testing";

const visitor = new AsyncLocalStorage();
const seen = new Set();
const note = (label) => void seen.add(`${label}: ${visitor.getStore() ?? "nobody"}`);
const reducer = (count) => (note("reducer"), count + 1);

const cluster = await visitor.run("opener", () => openTestStores({ initial: 0, reducer }));
const store = cluster.member("a");
const visit = (name) => {
  store.transitions.subscribe(() => note(`subscriber of ${name}`));
  return store.dispatch(name);
};
await Promise.all(["ann", "bob"].map((name) => visitor.run(name, visit, name)));
await cluster.close();
console.log([...seen].join("\n"));
