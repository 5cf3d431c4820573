import { NEVER, Subject } from "rxjs";
import type { ConnectionChange, Transport } from "../../lib/base/ports.js";
import { Process, ProcessTransport } from "../../lib/testing/simulation/process.js";
import { VirtualClock } from "../../lib/testing/virtual-clock.js";

test("a link that heals in the instant in which a process is resumed ends as up", async () => {
  const clock = new VirtualClock();
  const process = new Process(clock, 0, 1);
  const connections = new Subject<ConnectionChange>();
  const outside = { connections, messages: NEVER, rejections: NEVER, drops: NEVER } as unknown as Transport;
  const seen: boolean[] = [];
  const nothing = (): void => undefined;
  new ProcessTransport(outside, process, Infinity, nothing, nothing).connections.subscribe(({ up }) => seen.push(up));

  process.pause();
  connections.next({ peer: "b", up: false, error: "link cut" });
  process.resume();
  connections.next({ peer: "b", up: true, error: "" });
  await clock.advance(1);
  expect(seen).toEqual([false, true]);
});
