import { firstValueFrom, type Observable } from "rxjs";
import { DivergedError, OverloadedError } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { recorded } from "../../support/recorded.js";

const open = () =>
  openTestStores({
    ids: ["a"],
    reducer: (count: number) => count + 1,
    initial: 7,
    queries: { count: ({ state }) => state },
  });

describe("a member's follow", () => {
  it("waits while the member is too far behind for a read, and then answers", async () => {
    await using cluster = await open();
    const store = cluster.member("a");
    const read = jest.spyOn(store.served, "read").mockRejectedValue(new OverloadedError("the state machine", Infinity));
    const { notes } = recorded(store.follow("count"));
    await cluster.advance(20_000);
    expect(notes).toEqual([]);
    expect(read.mock.calls.length).toBeLessThan(100);
    read.mockRestore();
    await cluster.advance(300);
    expect(notes).toEqual([7]);
  });

  it("works behind nested proxies, as in a reactive object of Vue", async () => {
    const reactive = <T>(value: T): T =>
      Object.prototype.toString.call(value) === "[object Object]" && Object.isExtensible(value)
        ? (new Proxy(value as object, { get: (...args): unknown => reactive(Reflect.get(...args)) }) as T)
        : value;
    await using cluster = await open();
    await expect(firstValueFrom(reactive(cluster.member("a")).follow("count"))).resolves.toBe(7);
  });

  it("ends if the member will keep refusing", async () => {
    await using cluster = await open();
    jest.spyOn(cluster.member("a").served, "read").mockRejectedValue(new DivergedError("outvoted"));
    await expect(firstValueFrom(cluster.member("a").follow("count"))).rejects.toThrow(DivergedError);
  });
});

it.each(["member", "client"])("a %s's follow ignores the options of query", async (kind) => {
  await using cluster = await open();
  const store = kind === "member" ? cluster.member("a") : await cluster.connect();
  const follow = (options: object) =>
    firstValueFrom(Reflect.apply(store.follow, store, ["count", undefined, options]) as Observable<number>);
  const { signal } = new AbortController();
  await expect(follow({ timeoutMs: 5_000, signal, consistency: "stale", maxStalenessMs: 1 })).resolves.toBe(7);
});
