import { ConfigError, ofType } from "../../lib/index.js";

it.each([
  ["Unreachable", "did you mean PeerUnreachable"],
  ["VoteRejcted", "did you mean VoteRejected?"],
  ["newleader", "did you mean NewLeader?"],
  ["Banana", "an argument of its own"],
])("ofType answers the unknown kind %s with: %s", (type, hint) => {
  expect(() => ofType(type as never)).toThrow(ConfigError);
  expect(() => ofType(type as never)).toThrow(hint);
});
