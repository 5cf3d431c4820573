import { msgpackCodec, replicatedMachine, type SessionCommand, withSessions } from "../../../lib/index.js";
import { catchWarnings } from "../../support/warnings.js";

test("a logged action may put a Buffer into the state only from format 1 on", async () => {
  using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
  const inner = replicatedMachine((state: readonly Buffer[], hex: string) => [...state, Buffer.from(hex, "hex")], []);
  const machine = withSessions(inner, { resultCodec: msgpackCodec() });
  const action = { type: "command", session: 1, ackedThrough: 0, wallTime: 0 } as const;
  const log: SessionCommand<string>[] = [
    { type: "openSession", wallTime: 0 },
    { ...action, sequence: 1, command: "00" },
    { ...action, sequence: 2, command: "01", format: 1 },
    { ...action, sequence: 3, command: "02" }, // the log has reached format 1
  ];
  const [, ...results] = await machine.apply(log.map((command, at) => ({ index: 1 + at, term: 1, command })));
  expect(results).toMatchObject([
    { value: { ok: false, message: expect.stringContaining("Buffer") } },
    { value: { ok: true } },
    { value: { ok: true } },
  ]);
  expect(inner.current.value.state).toStrictEqual([Buffer.of(1), Buffer.of(2)]);
});
