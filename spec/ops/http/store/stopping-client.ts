/** Stops a remote store that has a stream, a session, a lock, a wait and two jobs. The process must then end by itself. */
import { connect, onSchedule, whileHolding } from "../../../../lib/remote/client/index.js";

async function main([url = "", token]: readonly string[]): Promise<void> {
  const store = await connect(url, { token });
  const waiting = store.lock("taken").catch((error: unknown) => console.log((error as Error).name));
  onSchedule(store, "0 3 * * *", () => undefined, { name: "report", anywhere: true });
  await new Promise((resolve) => whileHolding(store, "job", resolve));
  await store.dispatch("x", { lock: await store.lock("free") });
  await store.stop();
  await waiting;
  console.log(`timers: ${process.getActiveResourcesInfo().filter((kind) => kind === "Timeout").length}`);
}

void main(process.argv.slice(2));
