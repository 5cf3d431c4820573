import { once } from "node:events";

/** Stops a schedule during its run, and returns that run's slot and attempt. `onSchedule` may be of any release. */
export async function interrupt(onSchedule, store) {
  let job;
  const run = await new Promise((resolve, onError) => {
    async function work({ slot, attempt, signal }) {
      resolve([slot.getTime(), attempt]);
      await once(signal, "abort");
      throw signal.reason;
    }
    job = onSchedule(store, "* * * * * *", work, { name: "interrupted", anywhere: true, handoverMs: 0, onError });
  });
  await job.stop();
  return run;
}
