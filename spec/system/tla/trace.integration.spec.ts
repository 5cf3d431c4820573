import type { EventType, RaftEvent } from "../../../lib/core/events.js";
import { defined } from "../../support/defined.js";
import { describeWithTlc } from "./describe-with-tlc.js";
import { record } from "./record.js";
import { checkTrace } from "./trace.js";

describeWithTlc("TLC", () => {
  let events: readonly RaftEvent[];
  const all = (kind: EventType): RaftEvent[] => events.filter(({ type }) => type === kind);

  beforeAll(async () => {
    ({ events } = await record(3, 100, { faults: [], operations: [], callGapMs: [20, 40] }));
  });

  test("accepts a simulated run, and ignores unknown kinds of event", () => {
    const { accepted, refused } = checkTrace([{ type: "AddedLater" } as unknown as RaftEvent, ...events]);
    expect(refused).toBeNull();
    expect(accepted).toContain(defined(all("CommitAdvanced").at(-1)));
  });

  test("refuses a follower whose entries differ from the leader's", () => {
    const changed = events.map((event) =>
      event.type === "LatestLog" && event.origin === "leader" ? { ...event, checksum: event.checksum + 1 } : event,
    );
    expect(checkTrace(changed).refused).toMatchObject({ type: "LatestLog", origin: "leader" });
  });

  test("refuses a commit that no reported progress justifies", () => {
    const { refused } = checkTrace(events.filter(({ type }) => type !== "ReplicationProgressed"));
    expect(refused).toBe(defined(all("CommitAdvanced")[0]));
  });

  test("refuses a leader whose voters have lost their disks", () => {
    const won = defined(all("ElectionWon")[0]);
    const changed = events.flatMap((event): RaftEvent[] =>
      event.type === "NodeStarted" && event.nodeId !== won.nodeId
        ? [event, { ...event, incarnation: event.incarnation + 1 }]
        : [event],
    );
    expect(checkTrace(changed).refused).toBe(won);
  });
});
