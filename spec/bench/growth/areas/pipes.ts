// Pipes with a backlog, up to the point where they refuse actions.
import { once } from "node:events";
import type { Pipe, PipeOptions } from "../../../../lib/index.js";
import type { TestCluster } from "../../../../lib/testing/index.js";
import { advanceUntil, finish, openDatabases, openStores } from "../clusters.js";
import { opsOf } from "../http.js";
import { expectFailure, inWaves, oneByOne, range, until } from "../loops.js";
import { COUNTER, ROWS_SCHEMA } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const PIPES: readonly Case[] = [
  { name: "pipe-backlog", size: 1_900, unit: "transitions", run: (rig, size) => backlog(rig, size, openReducer) },
  { name: "pipe-backlog-sql", size: 870, unit: "transitions", run: (rig, size) => backlog(rig, size, openDatabase) },
  { name: "pipe-full", size: 530, unit: "KiB of backlog", run: (rig, size) => full(rig, size, openReducer) },
  { name: "pipe-full-sql", size: 290, unit: "KiB of backlog", run: (rig, size) => full(rig, size, openDatabase) },
  { name: "pipe-count", size: 5, maxSize: 6, unit: "pipes", run: manyPipes },
];

const TEXT = "t".repeat(200);

interface Application {
  readonly cluster: Pick<TestCluster<unknown>, "advance" | "close">;
  readonly write: () => Promise<unknown>;
  readonly pipe: (consume: (batch: readonly unknown[]) => Promise<void>, options: PipeOptions) => Pipe;
}

type Open = (rig: Rig) => Promise<Application>;

async function openReducer(rig: Rig): Promise<Application> {
  const { cluster, store } = await openStores(rig, COUNTER);
  return {
    cluster,
    write: () => store.dispatch(TEXT),
    pipe: (consume, options) => rig.library.rxraft.pipeTransitions(store, "mail", consume, options),
  };
}

async function openDatabase(rig: Rig): Promise<Application> {
  const { cluster, store } = await openDatabases(rig, {
    migrations: [ROWS_SCHEMA],
    transactions: { add: ({ sql }, text: string) => void sql`INSERT INTO rows (text) VALUES (${text})` },
  });
  return {
    cluster,
    write: () => store.run("add", TEXT),
    pipe: (consume, options) => rig.library.rxraft.pipeTransitions(store, "mail", consume, options),
  };
}

/** Starts a pipe whose consumer hangs until `resume`. */
async function stalledPipe({ cluster, pipe }: Application, options: PipeOptions) {
  const gate = new AbortController();
  const opened = once(gate.signal, "abort");
  let delivered = 0;
  const job = pipe(async (batch) => {
    await opened;
    delivered += batch.length;
  }, options);
  await finish(cluster, job.started);
  return {
    resume: () => gate.abort(),
    /** The first value of a pipe is its start, and no transition. */
    hasDelivered: (count: number) => delivered > count,
    async close() {
      gate.abort();
      await finish(cluster, job.stop());
      await cluster.close();
    },
  };
}

async function backlog(rig: Rig, size: number, open: Open): Promise<void> {
  for (const maxBatch of [1, 1000]) {
    const application = await open(rig);
    const pipe = await stalledPipe(application, { maxBatch });
    await rig.linear(`write, \`maxBatch: ${maxBatch}\``, () => inWaves(size, application.write));
    pipe.resume();
    await rig.linear(`deliver, \`maxBatch: ${maxBatch}\``, () => until(() => pipe.hasDelivered(size)));
    await pipe.close();
  }
}

async function full(rig: Rig, size: number, open: Open): Promise<void> {
  const { OverloadedError } = rig.library.rxraft;
  const options = { maxBacklogBytes: 1024 * Math.max(size, 4), maxBatch: 100 };
  const refusing = await open(rig);
  const pipe = await stalledPipe(refusing, options);
  const accepted = await rig.linear("write until it is full", () => writeUntilFull(rig, refusing));
  await rig.constant("1,000 refusals", () => oneByOne(1000, () => expectFailure(refusing.write(), OverloadedError)));
  await rig.constant("idle for 20 s", () => refusing.cluster.advance(20_000));
  pipe.resume();
  await rig.linear("deliver", () => advanceUntil(refusing.cluster, () => pipe.hasDelivered(accepted), 10));
  await pipe.close();

  const dropping = await open(rig);
  const lossy = await stalledPipe(dropping, { ...options, onOverflow: "dropOldest" });
  await inWaves(2 * accepted, dropping.write);
  await rig.constant("500 writes that drop the oldest", () => oneByOne(500, dropping.write));
  await lossy.close();
}

/** Resolves with the number of accepted writes. */
async function writeUntilFull(rig: Rig, { write }: Application): Promise<number> {
  let accepted = 0;
  async function caller(): Promise<never> {
    for (;;) {
      await write();
      accepted += 1;
    }
  }
  await Promise.all(range(10).map(() => expectFailure(caller(), rig.library.rxraft.OverloadedError)));
  return accepted;
}

async function manyPipes(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openStores(rig, COUNTER);
  const { ask } = opsOf(rig, store);
  const jobs = range(size).map((at) => rig.library.rxraft.pipeTransitions(store, `pipe ${at}`, async () => {}));
  await finish(cluster, Promise.all(jobs.map(({ started }) => started)));
  await rig.linear("300 writes", () => oneByOne(300, () => store.dispatch(1)));
  await rig.linear("idle for 20 s", () => cluster.advance(20_000));
  await rig.linear("20 scrapes", () => oneByOne(20, () => ask("/metrics")));
  await finish(cluster, Promise.all(jobs.map((job) => job.stop())));
}
