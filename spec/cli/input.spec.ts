import { readInput, readLine } from "../../lib/cli/input.js";
import { ClientFixture } from "../support/client-fixture.js";
import { HttpFixture } from "../support/http-fixture.js";

/** An input that repeats `text` for ever, and counts how much of it was taken. */
function endless(text: string): AsyncIterable<Uint8Array> & { taken: number } {
  return {
    taken: 0,
    async *[Symbol.asyncIterator]() {
      for (;;) {
        this.taken += text.length;
        yield await Promise.resolve(Buffer.from(text));
      }
    },
  };
}

test("an endless input is read only up to its limit", async () => {
  const input = endless("x".repeat(100));
  expect([await readInput(input, 1_000), input.taken]).toEqual([null, 1_100]);
});

test("an answer ends at its line break, or at a limit", async () => {
  expect(await readLine(endless("yes\r\n"))).toBe("yes");
  const input = endless("y".repeat(1_000));
  expect([(await readLine(input))?.length, input.taken]).toEqual([5_000, 5_000]);
});

test("put takes an input of the largest size, and sends nothing of a larger one", async () => {
  const [http, command] = [await HttpFixture.open({}, "a"), new ClientFixture()];
  const put = (bytes: number) => ((command.input = Buffer.alloc(bytes)), command.run("put", ["k"], [http.url("")]));
  const results = [await put(2 ** 20), await put(2 ** 20 + 1)];
  command.close();
  await http.close();
  expect(results).toMatchObject([{ code: 0 }, { code: 1, error: expect.stringContaining("1048576 bytes; nothing") }]);
  expect(http.node.proposals).toHaveLength(1);
});
