import { Channel } from "../../lib/node/isolate/channel.js";
import { simulate } from "../system/simulation/simulate.js";

afterEach(() => jest.restoreAllMocks());

test("simulated stores get some entries in batches, as members without subscribers do", async () => {
  const postLazily = jest.spyOn(Channel.prototype, "postLazily");
  await simulate({ seed: 18, nodes: 5, turns: 300, plan: { workload: "store", threadShare: 1, faults: [] } });
  const batches = postLazily.mock.calls.filter(([message]) => "runs" in (message as object));
  expect(batches.length).toBeGreaterThan(10);
});
