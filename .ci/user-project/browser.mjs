import { MemoryNetwork, MemoryStorage, openReplicated } from "rxraft";

const counter = { reducer: (sum, by) => sum + by, initial: 0 };

globalThis.main = async () => {
  const network = new MemoryNetwork();
  const peers = { a: "a:1", b: "b:1", c: "c:1" };
  const open = (node) => openReplicated({ ...counter, node: { peers, ...node } });
  const stores = await Promise.all(
    Object.keys(peers).map((id) => open({ id, storage: new MemoryStorage(), transport: network.transport() })),
  );
  for (const store of stores) await store.dispatch(1);
  await stores[0].node.takeSnapshot();
  await Promise.all(stores.map((store) => store.stop()));
  const refusal = await open({ id: "a", dataDir: "data" }).catch(String);
  return { sum: stores[2].state.value, refusal };
};
