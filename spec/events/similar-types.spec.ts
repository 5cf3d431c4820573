import { ConfigError, ofType } from "../../lib/index.js";

it.each([
  ["LeaderElected", "did you mean NewLeader or "],
  ["leader_elected", "did you mean NewLeader or "],
  ["LeaderChanged", "did you mean NewLeader or "],
  ["SaveSnapshot", "did you mean SnapshotSaved"],
  ["MembershipChanged", "MembershipCommitted"],
  ["Unreachable", "did you mean PeerUnreachable"],
  ["VoteRejcted", "did you mean VoteRejected?"],
  ["newleader", "did you mean NewLeader?"],
  ["Banana", "an argument of its own"],
])("ofType answers the unknown kind %s with: %s", (type, hint) => {
  expect(() => ofType(type as never)).toThrow(ConfigError);
  expect(() => ofType(type as never)).toThrow(hint);
});
