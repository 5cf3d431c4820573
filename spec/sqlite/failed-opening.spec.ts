import { MemoryDisk, MemoryStorage, StoppedError } from "../../lib/index.js";
import type { TransactionContext } from "../../lib/open/sqlite/index.js";
import { openDatabaseIn } from "../../lib/open/sqlite/open.js";
import { defined } from "../support/defined.js";
import { scratchDirectories } from "./support.js";
import { VirtualDatabases } from "./virtual-databases.js";

const emptyDirectory = scratchDirectories();
const peers = { a: "a", b: "b", c: "c" };
const transactions = { add: ({ sql }: TransactionContext) => void sql`INSERT INTO notes VALUES (1)` };

it("if the disk fails while a database catches up after a crash, opening it says so", async () => {
  const cluster = new VirtualDatabases<typeof transactions>();
  const { clock, network } = cluster;
  const hosts = Object.keys(peers).map((id) => ({ id, disk: new MemoryDisk({ clock }), directory: emptyDirectory() }));
  const open = ({ id, disk, directory }: (typeof hosts)[number]) => {
    const adapters = { clock, storage: new MemoryStorage(disk), transport: network.transport() };
    const node = { id, peers, seed: id.charCodeAt(0), onUnhandledError: () => undefined, ...adapters };
    const migrations = ["CREATE TABLE notes (id)"];
    return openDatabaseIn(directory, { migrations, transactions, queries: {}, node: node as never });
  };
  cluster.members = await cluster.drive(Promise.all(hosts.map(open)));
  await cluster.advance(5_000);
  const [leader, follower, other] = cluster.byRole;
  const host = defined(hosts.find(({ id }) => id === follower.node.id));
  // The follower stores an entry, and crashes before it learns that the entry is committed.
  network.intercept((_from, to) => (to === leader.node.id ? "drop" : "deliver"));
  const write = leader.run("add");
  await cluster.advance(20);
  network.detach(host.id);
  host.disk.crash();
  await cluster.drive(Promise.allSettled([follower.stop()]));
  network.intercept(null);
  await cluster.drive(write);
  network.detach(leader.node.id); // so the follower's first write is its vote

  host.disk.failNextSync();
  const error: unknown = await cluster.drive(open(host).catch((thrown: unknown) => thrown));
  await cluster.drive(Promise.all([leader.stop(), other.stop()]));
  expect(error).toBeInstanceOf(StoppedError);
  expect(error).toMatchObject({ state: "failed", message: expect.stringContaining("EIO") });
});
