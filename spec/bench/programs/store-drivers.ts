import { createRequire } from "node:module";
import type * as Client from "../../../lib/remote/client/index.js";
import { entryPointIn } from "../../support/entry-points.js";

export type DriverTask =
  | { readonly type: "rxraft"; readonly build: string; readonly token: string; readonly hasState: boolean }
  | { readonly type: "etcd3"; readonly module: string };

/** One client, with a connection of its own. */
export interface Driver {
  write(key: string, value: string): Promise<unknown>;
  follow(key: string, show: (value: string) => void): Promise<unknown>;
  lock(name: string, ttlMs: number): Promise<Pick<Client.Lock, "held" | "release">>;
}

export function openDriver(task: DriverTask, address: string): Promise<Driver> {
  return task.type === "rxraft" ? openRxraft(task, address) : Promise.resolve(openEtcd3(task.module, address));
}

async function openRxraft(
  { build, token, hasState }: DriverTask & { type: "rxraft" },
  address: string,
): Promise<Driver> {
  const { connect } = (await import(entryPointIn(build, "rxraft/client"))) as typeof Client;
  const store = await connect<string, string>(`http://${address}`, { token, state: hasState });
  return {
    write: (_, value) => store.dispatch(value),
    follow: (_, show) => Promise.resolve(store.state.subscribe(show)),
    lock: (name, ttlMs) => store.lock(name, { ttlMs }),
  };
}

/** The package is installed with the peers, so its own types are not at hand. */
interface Etcd3 {
  put(key: string): { value(value: string): { exec(): Promise<unknown> } };
  watch(): {
    key(key: string): { create(): Promise<{ on(event: "put", listener: (pair: { value: Buffer }) => void): unknown }> };
  };
}

function openEtcd3(module: string, hosts: string): Driver {
  const { Etcd3 } = createRequire(import.meta.url)(module) as { Etcd3: new (options: object) => Etcd3 };
  // Without this option, all clients of a process share a connection.
  const client = new Etcd3({ hosts, grpcOptions: { "grpc.use_local_subchannel_pool": 1 } });
  return {
    write: (key, value) => client.put(key).value(value).exec(),
    follow: async (key, show) => (await client.watch().key(key).create()).on("put", ({ value }) => show(String(value))),
    lock: () => Promise.reject(new Error("the locks of etcd3 have no queue")),
  };
}
