import { AccessError } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { recorded } from "../../support/recorded.js";

function secret({ state }: { state: string }): string {
  if (state === "revoked") throw new AccessError("forbidden", "not yours any more");
  return "the secret";
}

describe.each(["a member", "a client"])("a query that %s follows", (who) => {
  it("forgets its answer when it is refused, and has one again with the right", async () => {
    const program = { ids: ["a"], initial: "granted", reducer: (_: string, next: string) => next, queries: { secret } };
    await using test = await openTestStores(program);
    const store = who === "a member" ? test.member("a") : await test.connect();
    const live = store.follow("secret");
    const { notes } = recorded(live);
    await test.advance(100);
    expect(live.value).toBe("the secret");

    await store.dispatch("revoked");
    const late = recorded(live).notes;
    await test.advance(100);
    expect(() => live.value).toThrow(AccessError);
    expect([notes, late]).toEqual([["the secret", "error: not yours any more"], ["error: not yours any more"]]);

    await store.dispatch("granted");
    live.subscribe();
    await test.advance(100);
    expect(live.value).toBe("the secret");
  });
});
