import { ConfigError } from "../../base/errors.js";
import { lockerOf } from "../coordination/locker.js";
import { isScheduleName, MAX_NAME_LENGTH } from "../coordination/schedule-table.js";
import { futureProgressError } from "./schedule.js";
import type { LockingStore } from "./while-holding.js";

/** The `RunCoordinator` of node-cron. */
export interface CronCoordinator {
  /**
   * @param key the name of the task, a colon, and the time of the fire.
   * @throws {ConfigError} if that time is far ahead of the members' clocks.
   * @throws {JobError} if the task's latest fire is far ahead of this process's clock.
   */
  shouldRun(key: string, ttlMs?: number): Promise<boolean>;
}

const PREFIX = "node-cron/";

/**
 * Lets each fire of a node-cron task run in only one of the processes. The cluster records the latest fire of each task,
 * so a process whose clock is behind can't repeat a fire, however late it comes. If the chosen process dies, its fire is
 * not repeated; `onSchedule` does repeat it.
 *
 * The record is the schedule `node-cron/<name>`. node-cron's `distributedLease` has no effect.
 *
 * @example
 * cron.setRunCoordinator(cronCoordinator(store));
 * cron.schedule('0 3 * * *', sendReport, { name: 'report', distributed: true });
 */
export function cronCoordinator(store: LockingStore): CronCoordinator {
  const locker = lockerOf(store);
  return {
    async shouldRun(key) {
      const [, task = "", time = ""] = /^(.*):(\d{4}-\d\d-\d\dT[\d:.]+Z)$/s.exec(key) ?? [];
      const [name, slot] = [PREFIX + task, Date.parse(time)];
      if (!isScheduleName(name) || !(slot > 0)) {
        const allowed = `the name of a task, of up to ${MAX_NAME_LENGTH - PREFIX.length} characters, a colon, and an ISO time`;
        throw new ConfigError([{ option: "key", value: key, allowed }]);
      }
      locker.stopped.throwIfAborted();
      const { clock, random } = locker.environment;
      const asker = 1 + Math.floor(random() * 2 ** 20) * 2 ** 32 + Math.floor(random() * 2 ** 32);
      const step = { type: "takeSlot", name, slot, term: asker } as const;
      const taken = await locker.record({ step }, { signal: locker.stopped, timeoutMs: locker.requestTimeoutMs });
      if (taken.slot === slot) return taken.term === asker;
      const error = futureProgressError(name, taken.slot, clock.wallTime());
      if (error !== null) throw error;
      return false;
    },
  };
}
