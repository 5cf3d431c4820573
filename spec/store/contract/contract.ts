import type { RaftEvent } from "../../../lib/index.js";
import { actions } from "./actions.js";
import { events } from "./events.js";
import { helpers } from "./helpers.js";
import { jobs } from "./jobs.js";
import { locks } from "./locks.js";
import { queries } from "./queries.js";
import type { Clause, OpenStore } from "./stage.js";
import { stop } from "./stop.js";
import { streams } from "./streams.js";

const SUBJECTS = { streams, events, actions, queries, locks, jobs, helpers, stop };

type DescribeSubject = (subject: string, defineTests: () => void) => void;

/**
 * Defines the tests of what every `Store` promises. A test that needs a fault or a virtual clock belongs elsewhere.
 * @param describeSubject lets the caller make long tests of some subjects.
 */
export function describeStore(name: string, open: OpenStore, describeSubject: DescribeSubject = describe): void {
  const clause: Clause = (behaviour, check) =>
    test(behaviour, async () => {
      const unhandled: unknown[] = [];
      const reported: RaftEvent[] = [];
      const reporter = (event: RaftEvent): void => void reported.push(event);
      await using stage = await open({ reporter, onUnhandledError: (error) => unhandled.push(error) });
      await check({ ...stage, unhandled, reported });
    });
  describe(name, () => {
    for (const [subject, define] of Object.entries(SUBJECTS)) describeSubject(subject, () => define(clause));
  });
}
