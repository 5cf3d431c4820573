import { frameSplitter } from "../../../lib/remote/client/frame-splitter.js";

test("a stream gives the same frames wherever it is cut, whatever a proxy adds between them", () => {
  const stream = Buffer.from(
    `data: ${btoa("one")}\n\n: ping\n\nid: 7\r\nnew: x\r\ndata:${btoa("second")}\r\n\r\ndata: dGhp`,
  );
  for (let size = 1; size <= stream.length; size += 1) {
    const chunks = Array.from({ length: Math.ceil(stream.length / size) }, (_, i) =>
      stream.subarray(i * size, (i + 1) * size),
    );
    expect(chunks.flatMap(frameSplitter(20)).map((frame) => Buffer.from(frame).toString())).toEqual(["one", "second"]);
  }
});

test("a line without an end takes no unbounded memory", () => {
  const framesOf = frameSplitter(20);
  framesOf(Buffer.alloc(20, "x"));
  expect(() => framesOf(Buffer.from("x"))).toThrow(new Error("a frame has more than 20 bytes"));
});
