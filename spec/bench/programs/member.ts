// The process of an application with one durable node. The callers are in the same process.
import { scrypt } from "node:crypto";
import { closeSync, constants, openSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import type * as Library from "../../../lib/index.js";
import { closedLoop, keyNames, KEYS, type LoadOrder, medianOf, PAYLOAD_BYTES, timeOf } from "../load.js";
import { obey } from "../orders.js";
import { APPLICATIONS, type NodeOptions } from "./applications.js";

export interface MemberTask {
  /** URL of the directory with the library's `index.js`. */
  readonly build: string;
  readonly application: keyof typeof APPLICATIONS;
  readonly options: NodeOptions;
}

export type MemberOrders = typeof ORDERS;

const PATIENCE_MS = 60_000;

const { build, application, options } = JSON.parse(process.argv[2] ?? "") as MemberTask;
const library = (await import(`${build}index.js`)) as typeof Library;
const { node, writer } = await APPLICATIONS[application](library, options);

let names: readonly string[] = [];
let writes = 0;

/** Returns a function that writes to one key after the other. */
function nextWrite(keys = KEYS, valueBytes = PAYLOAD_BYTES): () => Promise<unknown> {
  if (names.length < keys) names = keyNames(keys);
  const write = writer(valueBytes);
  return () => write(names[(writes += 1) % keys] ?? "");
}

function startWriter() {
  const stop = new AbortController();
  return { stop, load: closedLoop({ callers: 1, warmSeconds: 0, seconds: Infinity }, nextWrite(), stop) };
}

let loneWriter: ReturnType<typeof startWriter> | undefined;

const ORDERS = {
  leads: () => node.metrics.value.leadership?.established === true,
  term: () => node.metrics.value.term,
  equalIndex: () => node.metrics.value.comparison?.equalIndex ?? 0,
  load: (order: LoadOrder) => closedLoop(order, nextWrite(order.keys, order.valueBytes)),

  /** Makes exactly `count` writes. */
  async fill({ count, callers, keys, valueBytes }: { count: number } & Omit<LoadOrder, "seconds" | "warmSeconds">) {
    const write = nextWrite(keys, valueBytes);
    const run = async (): Promise<void> => {
      while ((count -= 1) >= 0) await write();
    };
    await Promise.all(Array.from({ length: callers }, run));
  },

  startWriting: () => void (loneWriter = startWriter()),
  stopWriting() {
    if (loneWriter === undefined) throw new Error("nobody is writing");
    loneWriter.stop.abort();
    return loneWriter.load;
  },

  async snapshot() {
    node.compactLog((await node.takeSnapshot()).last.index);
  },
  async catchUp() {
    for (;;) {
      try {
        return void (await node.read(undefined, { timeoutMs: PATIENCE_MS }));
      } catch (error) {
        if (!(error instanceof library.NotLeaderError)) throw error;
        await sleep(10);
      }
    }
  },
  stop: () => node.stop(),

  block({ seconds }: { seconds: number }) {
    for (const until = performance.now() + 1000 * seconds; performance.now() < until;);
  },
  async hash({ passwords }: { passwords: number }) {
    await Promise.all(Array.from({ length: passwords }, () => promisify(scrypt)("password", "salt", 64)));
  },

  /** How long this process needs to overwrite a block durably, as the log does. */
  async syncMs() {
    const file = openSync(`${options.dataDir}.probe`, constants.O_CREAT | constants.O_WRONLY | constants.O_DSYNC);
    const block = new Uint8Array(512);
    const ms = await medianOf(21, () => timeOf(() => writeSync(file, block, 0, block.length, 0)));
    closeSync(file);
    return ms;
  },
};

await obey(ORDERS);
