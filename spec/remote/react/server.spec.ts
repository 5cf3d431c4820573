import { expectTypeOf } from "expect-type";
import { createElement } from "react";
import { renderToString } from "react-dom/server";
import { firstValueFrom, map } from "rxjs";
import { ConfigError } from "../../../lib/index.js";
import { useLive } from "../../../lib/remote/react/index.js";
import { openTestStores } from "../../../lib/testing/index.js";

const open = () =>
  openTestStores({
    ids: ["a"],
    initial: 5,
    reducer: (sum: number, add: number) => sum + add,
    queries: { times: ({ state }: { state: number }, factor: number) => state * factor },
  });

const render = (use: () => unknown): string => renderToString(createElement(() => String(use())));

describe("useLive on the server", () => {
  it("renders the state, but no answer that hydration would lack", async () => {
    await using cluster = await open();
    const store = cluster.member("a");
    store.follow("times", 2).subscribe();
    expect(await firstValueFrom(store.follow("times", 2))).toBe(10);
    const html = render(() => {
      const values = [useLive(store.state), useLive(store.follow("times", 2)), useLive<string>(undefined)] as const;
      expectTypeOf(values).toEqualTypeOf<readonly [number, number | undefined, string | undefined]>();
      return values.map(String);
    });
    expect(html).toBe("5,undefined,undefined");
  });

  it("refuses a stream without a current value", async () => {
    await using cluster = await open();
    expect(() => render(() => useLive(cluster.member("a").state.pipe(map((sum) => -sum)) as never))).toThrow(
      ConfigError,
    );
  });
});
