import { configurationOf } from "../../../../lib/core/configuration.js";
import type { InstallSnapshotReply } from "../../../../lib/core/messages.js";
import { SnapshotTransfer, WINDOW_BYTES } from "../../../../lib/node/engine/snapshots/sender.js";

describe("SnapshotTransfer", () => {
  const last = { index: 9, term: 2 };
  let attempts: number;
  let transfer: SnapshotTransfer;
  beforeEach(() => {
    attempts = 0;
    transfer = new SnapshotTransfer("d", 3, 0, () => (attempts += 1));
    transfer.meta = { last, configuration: configurationOf({ a: "" }), configurationIndex: 1, bytes: 1000 };
  });

  const hear = (fields: Partial<InstallSnapshotReply>): boolean =>
    transfer.handleReply({
      type: "installSnapshotReply",
      term: 3,
      round: 1,
      last,
      attempt: transfer.attempt,
      received: 0,
      gap: false,
      installed: false,
      matched: 0,
      ...fields,
    });
  const place = (): number[] => [transfer.acknowledged, transfer.sent, transfer.attempt];

  it("late and duplicate acknowledgements change nothing", () => {
    transfer.sent = 400;
    hear({ received: 300 });
    hear({ received: 100 });
    hear({ received: 300 });
    expect(place()).toEqual([300, 400, 1]);
  });

  it("the transfer goes back to a missing chunk at the first reply that reports it, and ignores other replies to that attempt", () => {
    transfer.sent = 400;
    hear({ received: 200, gap: true });
    expect(place()).toEqual([200, 200, 2]);
    transfer.sent = 400;
    hear({ received: 200, gap: true, attempt: 1 });
    hear({ received: 300, attempt: 1 });
    expect(place()).toEqual([200, 400, 2]);
    hear({ received: 200, gap: true });
    expect(place()).toEqual([200, 200, 3]);
  });

  it("the transfer starts again from the beginning if the peer has lost all bytes", () => {
    transfer.sent = 400;
    hear({ received: 300 });
    hear({ received: 0, gap: true });
    expect(place()).toEqual([0, 0, 2]);
  });

  it("the transfer skips the bytes that the peer already has", () => {
    transfer.sent = 100;
    hear({ received: 700 });
    transfer.skipAhead();
    expect(place()).toEqual([700, 700, 1]);
  });

  it("every valid reply resets the count of unanswered probes; a reply with another term, another snapshot or too many bytes is ignored", () => {
    transfer.unansweredProbes = 3;
    for (const foreign of [
      { term: 2 },
      { term: 4 },
      { last: { index: 9, term: 1 } },
      { last: { index: 8, term: 2 } },
      { received: 1001 },
    ])
      expect(hear({ ...foreign, installed: true })).toBe(false);
    expect([transfer.unansweredProbes, transfer.isInstalled]).toEqual([3, false]);
    expect(hear({ attempt: 77 })).toBe(true);
    expect(transfer.unansweredProbes).toBe(0);
    hear({ attempt: 0, received: 1000, installed: true });
    expect([transfer.isInstalled, transfer.isOver]).toEqual([true, true]);
  });

  it("the first chunk is sent alone, even if it is larger than the window", () => {
    expect(transfer.hasRoom(2 * WINDOW_BYTES)).toBe(true);
    transfer.sent = 1;
    expect(transfer.hasRoom(1)).toBe(false);
    hear({});
    expect([transfer.hasRoom(WINDOW_BYTES - 1), transfer.hasRoom(WINDOW_BYTES)]).toEqual([true, false]);
  });
});
