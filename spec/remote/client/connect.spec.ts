import { connect } from "../../../lib/remote/client/index.js";

test.each([
  "http://ann:secret@127.0.0.1/store",
  "http://secret@127.0.0.1/store",
  "ann:secret@127.0.0.1/store",
  "http://ann:secret@127.0.0.1:port/store",
  "http://127.0.0.1/store#token=secret",
  "/store?token=secret",
  new URL("http://secret@127.0.0.1/store"),
])("connect refuses %s without repeating the secret", async (url) => {
  await expect(connect(url)).rejects.toThrow('urls is "(hidden)"; allowed: a URL such as');
});

test("connect names a wrong URL that has no place for a secret", async () => {
  await expect(connect("ftp://127.0.0.1/store")).rejects.toThrow('urls is "ftp://127.0.0.1/store"');
});
