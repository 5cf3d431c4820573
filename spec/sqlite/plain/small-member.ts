/** A member for a small heap, with `rxraft sql`. `/d1?sql=…&length=…` runs a statement, and binds a string of that length. */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { d1Of, openDatabase } from "rxraft/sqlite";
import { opsHandler } from "rxraft/ops";

async function main(dataDir = "", port = ""): Promise<void> {
  const db = await openDatabase({
    node: { id: "a", peers: { a: `127.0.0.1:${port}` }, dataDir, requestTimeoutMs: 600_000 },
    migrations: ["CREATE TABLE t (a)"],
  });
  const ops = opsHandler(db, { authorize: () => "admin", sql: "write", inspect: true });
  const server = createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? "", "http://localhost");
    if (pathname !== "/d1") return ops(request, response);
    const end = searchParams.has("cut") ? "\ud83d" : "";
    const values = searchParams.getAll("length").map((length) => "x".repeat(Number(length)) + end);
    d1Of(db)
      .prepare(searchParams.get("sql") ?? "")
      .bind(...values)
      .all()
      .then(
        ({ results }) => response.end(`${results.length} rows`),
        (error: unknown) => response.end(String(error)),
      );
  });
  server.listen(0, "127.0.0.1", () => console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}`));
}

void main(...process.argv.slice(2));
