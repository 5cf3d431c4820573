import { connect } from "../../../lib/remote/client/index.js";
import { ProposalIndeterminateError, TimeoutError } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { recorded } from "../../support/recorded.js";
import { ServedList, TOKENS } from "../../support/served-store.js";

type Texts = readonly string[];
const before = (texts: Texts, text: string): Texts => [...texts, text];
const UPGRADE = {
  reducer: (todos: readonly object[], text: string) => [...todos, { text }],
  version: 1,
  versionOf: (text: string) => (text === "new" ? 1 : 0),
  migrations: { 1: { before, up: (texts: Texts) => texts.map((text) => ({ text })) } },
};
const MILK = [{ text: "milk" }];

/** Only a is upgraded. */
async function halfway() {
  const cluster = await openTestStores({ reducer: before, initial: [], queries: { all: ({ state }) => state } });
  await cluster.member("a").dispatch("milk");
  await cluster.restart("a", UPGRADE);
  await cluster.caughtUp();
  return cluster;
}

describe("during a rolling migration, a client with the new version", () => {
  it("passes over an old member with its queries", async () => {
    await using cluster = await halfway();
    const options = { members: ["b", "a"], version: 1 };
    expect(await (await cluster.connect({ ...options, state: false })).query("all")).toEqual(MILK);
    const client = await cluster.connect(options);
    const answers = recorded(client.follow("all"));
    await cluster.advance(1_000);
    expect([answers.notes, client.state.value]).toEqual([[MILK], MILK]);
  });

  it("gets the view of an old member, as long as it has no query", async () => {
    await using cluster = await halfway();
    const client = await cluster.connect({ members: ["b"], version: 1 });
    expect([client.state.value, await client.read()]).toEqual([["milk"], ["milk"]]);
  });

  it("is stale instead of going back to the old shape, and goes on with an upgraded member", async () => {
    await using cluster = await halfway();
    const client = await cluster.connect({ members: ["a", "b"], version: 1 });
    const [views, answers] = [recorded(client.state), recorded(client.follow("all"))];
    await cluster.advance(500);
    await cluster.stop("a");
    await cluster.advance(15_000);
    expect(client.connection.value).toBe("stale");
    await cluster.member("b").dispatch("tea");
    await cluster.restart("b", UPGRADE);
    await cluster.advance(10_000);
    const shown = [MILK, [...MILK, { text: "tea" }]];
    expect([views.notes, answers.notes]).toEqual([shown, shown]);
  });

  it("is in doubt about a new action that has waited for the old members", async () => {
    await using cluster = await halfway();
    const client = await cluster.connect({ members: ["a"], version: 1 });
    const failure = client.dispatch("new").catch((error: unknown) => error);
    await cluster.advance(11_000);
    expect(await failure).toBeInstanceOf(ProposalIndeterminateError);
  });

  it("is told over HTTP why an old member answers no query", async () => {
    await using served = await ServedList.open();
    const { url } = await served.serve();
    const client = await connect(url, { token: TOKENS.write, version: 1 });
    served.atEnd(() => client.stop());
    const failure = await client.query("all", undefined, { timeoutMs: 1_000 }).catch((error: unknown) => error);
    expect(failure).toBeInstanceOf(TimeoutError);
    expect(String(failure)).toContain("upgrade the members first");
  });
});
