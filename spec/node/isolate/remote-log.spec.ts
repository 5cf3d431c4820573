import { ErrorCodec } from "../../../lib/node/isolate/error-codec.js";
import { realClock } from "../../../lib/base/real-clock.js";
import { RemoteLog } from "../../../lib/node/isolate/remote-log.js";
import { defined } from "../../support/defined.js";
import { FakeNode } from "../../support/fake-node.js";

function remoteLog(): { log: RemoteLog; asked: number[] } {
  const asked: number[] = [];
  const log = new RemoteLog(new FakeNode(), realClock, new ErrorCodec(true), (message) => {
    if (message.type === "readLog") asked.push(message.from);
  });
  return { log, asked };
}

describe("the log of a node in another thread", () => {
  test("serves a live subscriber before the replays that wait, and serves the replays, too", async () => {
    const { log, asked } = remoteLog();
    const reads = [10, 20, 30, 40, 1_000].map((from) => log.readApplied(from, 1));
    for (const at of reads.keys()) {
      const entry = { index: defined(asked[at]), term: 1, kind: "command", payload: new Uint8Array() } as const;
      log.handle({ type: "entries", entries: [entry] });
    }
    await Promise.all(reads);
    expect(asked).toEqual([10, 20, 1_000, 30, 40]);
  });

  test("fails a read whose answer lacks the entry, and doesn't ask again", async () => {
    const { log, asked } = remoteLog();
    const read = log.readApplied(10, 1);
    log.handle({ type: "entries", entries: [] });
    await expect(read).rejects.toThrow("storage did not return entry 10");
    expect(asked).toEqual([10]);
  });
});
