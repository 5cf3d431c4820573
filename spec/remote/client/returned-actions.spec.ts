import { Interruption } from "../../../lib/base/call.js";
import type { WaitingCall } from "../../../lib/remote/client/batcher.js";
import { UnsentError } from "../../../lib/remote/client/link-errors.js";
import { Pipeline } from "../../../lib/remote/client/pipeline.js";
import type { Answer } from "../../../lib/remote/member/protocol.js";
import { unavailable } from "../../../lib/remote/member/wire-errors.js";

test("after a failure, the pipeline tells an action that a member has returned from one that has never left", async () => {
  const errors: unknown[] = [];
  const actionOf = (sequence: number) =>
    ({
      call: { type: "dispatch", sequence },
      identity: { bearer: {} },
      signal: new Interruption(),
      resolve: () => undefined,
      reject: (error: unknown) => errors.push(error),
    }) as unknown as WaitingCall;
  const answers: Answer[] = [{ error: unavailable("overloaded") }, { value: null }];
  const pipeline = new Pipeline(() => 2, { now: () => 0 });
  await pipeline.send([1, 2, 3].map(actionOf), ([waiting]) =>
    Promise.resolve(waiting?.resolve(answers.shift() as Answer)),
  );
  expect(errors).toEqual([expect.any(UnsentError), expect.any(UnsentError)]);
  expect(errors).toMatchObject([{ wasReturned: true }, { wasReturned: false }]);
});
