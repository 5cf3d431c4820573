import { join } from "node:path";
import { exitText, NodeProcess } from "../../../lib/cli/cluster.js";
import type { Guard } from "./guard.js";
import { RecordReader, type RemoteRecord } from "./remote-records.js";
import type { RemoteOptions, RemoteOrder } from "./remote.js";
import { sendTo } from "./send-to.js";
import type { Uplink } from "./uplink.js";

interface RemoteProcessParts {
  readonly id: string;
  readonly options: Pick<RemoteOptions, "seed" | "hasState" | "locks">;
  readonly uplink: Uplink;
  /** The script that runs a remote store. */
  readonly script: string;
  /** Of the records and the log. */
  readonly directory: string;
  readonly guard: Guard;
  readonly onRecord: (record: RemoteRecord) => void;
}

const STOP_TIMEOUT_MS = 60_000;

/** The process of one remote store, across its restarts. */
export class RemoteProcess {
  readonly id: string;
  readonly uplink: Uplink;
  readonly #parts: RemoteProcessParts;
  #run: { readonly process: NodeProcess; readonly records: RecordReader; mayExit: boolean } | null = null;
  #runs = 0;

  constructor(parts: RemoteProcessParts) {
    this.id = parts.id;
    this.uplink = parts.uplink;
    this.#parts = parts;
  }

  get pid(): number | null {
    return this.#run?.process.pid ?? null;
  }

  /** Resolves once the process runs. It may not have reached a member yet. */
  async start(): Promise<void> {
    const { id, uplink, script, directory, guard } = this.#parts;
    const name = `${id}.${++this.#runs}`;
    const [recordFile, logFile] = [join(directory, `${name}.jsonl`), join(directory, `${id}.log`)];
    const options: RemoteOptions = { ...this.#parts.options, name, urls: uplink.urls, recordFile };
    const records = new RecordReader(recordFile);
    const process = new NodeProcess({ id, args: [JSON.stringify(options)], logFile }, script);
    const run = (this.#run = { process, records, mayExit: false });
    if (process.pid !== null) guard.watch(process.pid);
    void process.exited.then((exit) => {
      if (process.pid !== null) guard.forget(process.pid);
      if (!run.mayExit) this.#complain(`${exitText(exit)} unexpectedly; its log is ${logFile}`);
      this.collect();
      records.close();
      this.#run = null;
    });
    await process.ready();
  }

  /** Passes the new records to `onRecord`. */
  collect(): void {
    for (const record of this.#run?.records.read() ?? []) this.#parts.onRecord(record);
  }

  tell(order: RemoteOrder): void {
    if (this.#run !== null) sendTo(this.#run.process, order);
  }

  signal(signal: "SIGSTOP" | "SIGCONT"): void {
    this.#run?.process.child.kill(signal);
  }

  /** Resolves once the process has ended, and all its records are collected. */
  async end(signal: "SIGKILL" | "SIGTERM"): Promise<void> {
    const run = this.#run;
    if (run === null) return;
    run.mayExit = true;
    run.process.child.kill(signal);
    const exit = await run.process.exitWithin(STOP_TIMEOUT_MS);
    if (signal === "SIGTERM" && exit.code !== 0) this.#complain(`${exitText(exit)} after SIGTERM`);
  }

  #complain(what: string): void {
    this.#parts.onRecord({ type: "problem", sentence: `the remote store ${this.id} ${what}` });
  }
}
