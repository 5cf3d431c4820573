import { RequestLine } from "../../../lib/remote/client/request-line.js";
import { PLACE_MS, PLACES_IN_LINE } from "../../../lib/remote/client/tuning.js";
import { settled, VirtualClock } from "../../../lib/testing/index.js";

/** Fills the line, and lets three more requests wait. */
function crowd() {
  const clock = new VirtualClock();
  const line = new RequestLine(clock);
  const begun: number[] = [];
  const requests = Array.from({ length: PLACES_IN_LINE + 3 }, (_, at) => {
    const controller = new AbortController();
    const onLife = jest.fn();
    const ends = { answer: (): void => undefined, fail: (): void => undefined };
    const request = () =>
      new Promise<number>((resolve, reject) => {
        begun.push(at);
        Object.assign(ends, { answer: () => resolve(at), fail: () => reject(new RangeError("refused")) });
      });
    return { ends, controller, onLife, outcome: line.run(request, controller.signal, onLife) };
  });
  const at = (position: number) => requests[position] as (typeof requests)[number];
  return { clock, at, admitted: () => begun.slice(PLACES_IN_LINE).map((each) => each - PLACES_IN_LINE) };
}

test("an answer admits the next request, and is a sign of life for the others", async () => {
  const { at, admitted } = crowd();
  await settled();
  expect(admitted()).toEqual([]);
  at(5).ends.answer();
  expect(await at(5).outcome).toBe(5);
  await settled();
  expect([admitted(), at(PLACES_IN_LINE + 2).onLife.mock.calls.length]).toEqual([[0], 1]);
});

test("a failure admits the next request, and is no sign of life", async () => {
  const { at, admitted } = crowd();
  at(0).ends.fail();
  await expect(at(0).outcome).rejects.toThrow(RangeError);
  await settled();
  expect([admitted(), at(PLACES_IN_LINE + 2).onLife.mock.calls.length]).toEqual([[0], 0]);
});

test("a request whose caller has left is never sent, and slow ones hold up the others for only a second", async () => {
  const { clock, at, admitted } = crowd();
  at(PLACES_IN_LINE).controller.abort(new RangeError("gone"));
  await expect(at(PLACES_IN_LINE).outcome).rejects.toThrow("gone");
  await clock.advance(PLACE_MS - 1);
  expect(admitted()).toEqual([]);
  await clock.advance(1);
  expect(admitted()).toEqual([1, 2]);
});
