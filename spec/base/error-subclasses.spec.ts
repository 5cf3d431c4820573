import { RaftError } from "../../lib/index.js";

test("a subclass of RaftError has a name and a code, whether it sets them or not", () => {
  class Bare extends RaftError {}
  class WithGetter extends RaftError {
    override get code(): string {
      return "QUOTA";
    }
  }
  expect(new Bare("full")).toMatchObject({ name: "Bare", code: "RAFT_ERROR", message: "full" });
  expect(new WithGetter().code).toBe("QUOTA");
});
