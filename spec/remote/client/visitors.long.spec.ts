import type { ReducerContext } from "../../../lib/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { connect } from "../../../lib/remote/client/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { describeWith } from "../../support/programs.js";
import { startProxy } from "../../support/proxies.js";
import { listen } from "../../support/served-store.js";

type Authors = Readonly<Record<number, string>>;

const cleanUps: (() => unknown)[] = [];
const atEnd = (cleanUp: () => unknown): void => void cleanUps.unshift(cleanUp);
afterAll(async () => {
  for (const cleanUp of cleanUps) await cleanUp();
});

describeWith("nginx", "behind nginx with a silent member", () => {
  test("200 concurrent pages of eight users write and read as their own user, through one client", async () => {
    await using cluster = await openTestStores({
      context: true,
      initial: {},
      reducer: (authors: Authors, page: number, { user }: ReducerContext<number>) => ({ ...authors, [page]: user }),
      queries: { page: ({ state, user }: { state: Authors; user: string }, page: number) => [state[page], user] },
    });
    let swallowed: number | null = null;
    const urls = cluster.members.map(async (member, at) => {
      const handler = storeHandler(member, {
        authorize: ({ headers }) => ({ user: String(headers.authorization).slice(7), allow: true, queries: ["page"] }),
      });
      return (
        await listen(
          (...exchange) => (at === 2 && swallowed !== null ? void (swallowed += 1) : handler(...exchange)),
          atEnd,
        )
      ).url;
    });
    const url = await startProxy("nginx", await Promise.all(urls), atEnd);
    // The table of disturbances checks the default time limit, on a virtual clock.
    await using store = await connect(url, {
      state: false,
      requestTimeoutMs: 60_000,
      token: "service",
    });
    swallowed = 0;
    const users = Array.from({ length: 200 }, (_, page) => `user-${page % 8}`);
    const pages = users.map((token, page) =>
      store.dispatch(page, { token }).then(() => store.query("page", page, { token })),
    );
    expect(await Promise.all(pages)).toEqual(users.map((user) => [user, user]));
    expect(swallowed).toBeGreaterThan(0);
  });
});
