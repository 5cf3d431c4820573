import * as rx from "../../../lib/index.js";
import type { Clause } from "./stage.js";

export function actions(test: Clause): void {
  test("dispatch resolves with its result once the state includes it, and concurrent ones keep their order", async ({
    store,
  }) => {
    const words = Array.from({ length: 600 }, (_, i) => `w${i}`);
    const calls = words.map((word) =>
      store.dispatch(word).then(({ value }) => [value, store.state.value.includes(word)]),
    );
    expect(await Promise.all(calls)).toEqual(words.map((_, i) => [i + 1, true]));
  });

  test("an action that the reducer refuses changes nothing, and spares those around it", async ({ store, other }) => {
    const [, refused] = await Promise.allSettled(["one", "refused", "two"].map((word) => store.dispatch(word)));
    expect(refused).toMatchObject({ reason: { name: "ActionRefusedError", reason: "not this word" } });
    expect(await other.read()).toEqual(["one", "two"]);
  });

  test("an action counts as it was at the call, and may be an instance of a class", async ({ store }) => {
    class Word {
      text = "first";
    }
    const action = new Word();
    const first = store.dispatch(action as never);
    action.text = "second";
    await Promise.all([first, store.dispatch(action as never)]);
    expect(store.state.value).toEqual(['{"text":"first"}', '{"text":"second"}']);
  });

  test("an instance with a getter or toJSON is refused at any depth, and has no effect", async ({ store }) => {
    class Price {
      readonly currency = "EUR";
      readonly #cents = 250;
      get cents(): number {
        return this.#cents;
      }
    }
    class Discount extends Price {}
    class Id {
      readonly kind = "order";
      toJSON(): string {
        return "order 7";
      }
    }
    for (const action of [new Price(), new Discount(), new Id(), { items: [new Set([new Price()])] }])
      await expect(store.dispatch(action as never)).rejects.toThrow(rx.EncodingError);
    await expect(store.dispatch({ ids: [new Id()] } as never)).rejects.toThrow(
      /^value(\.1)?\.ids\.0 is an instance of Id/,
    );
    expect(await store.read()).toEqual([]);
  });

  test("a wrong call rejects, and has no effect", async ({ store }) => {
    const signal = AbortSignal.abort(new Error("not now"));
    await expect(store.dispatch(new Map() as never)).rejects.toThrow(rx.EncodingError);
    for (const options of [{ key: 7 }, { lock: null }, { timeoutMs: 0 }, { timeout: 5 }, null])
      await expect(store.dispatch("x", options as never)).rejects.toThrow(rx.ConfigError);
    await expect(store.read({ timeout: 5 } as never)).rejects.toThrow(rx.ConfigError);
    for (const call of [
      () => store.dispatch("x", { signal }),
      () => store.read({ signal }),
      () => store.lock("x", { signal }),
    ])
      await expect(call()).rejects.toBe(signal.reason);
    expect(await store.read()).toEqual([]);
  });

  test("read includes what another store has dispatched", async ({ store, other }) => {
    await other.dispatch("foreign");
    expect(await store.read()).toEqual(["foreign"]);
  });

  test("a key gives every store the outcome of its first action, also within one batch", async ({ store, other }) => {
    const results = await Promise.all([store, other, store].map((each) => each.dispatch("once", { key: "k" })));
    expect(results).toEqual([results[0], results[0], results[0]]);
    await expect(store.dispatch("other", { key: "k" })).rejects.toThrow(rx.KeyReusedError);
    for (const each of [other, store])
      await expect(each.dispatch("refused", { key: "r" })).rejects.toThrow(rx.ActionRefusedError);
    expect(await store.read()).toEqual(["once"]);
  });

  test("a key says that its action has taken effect, if the result was too large to keep", async ({ store }) => {
    const { index } = await store.dispatch("long", { key: "k" });
    await expect(store.dispatch("long", { key: "k" })).rejects.toMatchObject({ name: "ResultLostError", index });
  });
}
