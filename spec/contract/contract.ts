import { actions } from "./actions.js";
import { helpers } from "./helpers.js";
import { jobs } from "./jobs.js";
import { locks } from "./locks.js";
import { queries } from "./queries.js";
import type { Clause, OpenStore } from "./stage.js";
import { stop } from "./stop.js";
import { streams } from "./streams.js";

/** Defines the tests of what every `Store` promises. A test that needs a fault or a virtual clock belongs elsewhere. */
export function describeStore(name: string, open: OpenStore): void {
  const clause: Clause = (behaviour, check) =>
    test(behaviour, async () => {
      const unhandled: unknown[] = [];
      await using stage = await open({ onUnhandledError: (error) => unhandled.push(error) });
      await check({ ...stage, unhandled });
    });
  describe(name, () => {
    for (const [subject, define] of Object.entries({ streams, actions, queries, locks, jobs, helpers, stop }))
      describe(subject, () => define(clause));
  });
}
