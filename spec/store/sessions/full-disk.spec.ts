import { openSession, ProposalIndeterminateError, StorageFullError } from "../../../lib/index.js";
import { SessionCluster } from "../../support/session-cluster.js";

test("after an attempt with an unknown outcome, a session waits for space", async () => {
  const cluster = await SessionCluster.started();
  const { node, clock } = await cluster.leader();
  const propose = jest.spyOn(node, "propose");
  const failTwice = () =>
    propose
      .mockRejectedValueOnce(new ProposalIndeterminateError("leadershipLost"))
      .mockRejectedValueOnce(new StorageFullError("the disk is full"));
  failTwice();
  const session = await cluster.during(openSession(node, { clock }));
  failTwice();
  await cluster.during(session.propose("once"));
  expect(await cluster.words()).toEqual(["once"]);
  await cluster.stop();
});
