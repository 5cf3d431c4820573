import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom } from "rxjs";
import { isMemberFailure } from "../../../lib/remote/member/failure-codes.js";
import { NodeClient } from "../../../lib/remote/watch/node-client.js";
import { Refusal } from "../../../lib/remote/watch/refusal.js";

const LIB = join(__dirname, "../../../lib");

it("every code that the source gives a status of 500 or more passes for a member's", () => {
  const files = ["ops/http", "cli/kv-service"].flatMap((folder) =>
    readdirSync(join(LIB, folder), { recursive: true, encoding: "utf8" })
      .filter((name) => name.endsWith(".ts"))
      .map((name) => readFileSync(join(LIB, folder, name), "utf8")),
  );
  const ofStatus = /new HttpProblem\(\s*5\d\d,\s*"(\w+)"/g;
  const ofError = /^ {2}\[(?!CommandTooLarge)\w+Error, "(\w+)"/gm;
  const codes = files
    .flatMap((text) => [...text.matchAll(ofStatus), ...text.matchAll(ofError)])
    .map(([, code]) => code);
  expect(codes).toEqual(expect.arrayContaining(["internal", "quota_exceeded", "diverged"]));
  expect(codes.filter((code) => !isMemberFailure(code))).toEqual([]);
});

it.each([
  ["no_leader", "had no effect", true],
  ["GatewayTimeout", "may have taken effect", false],
  [503, "may have taken effect", false],
])("the dashboard learns from the code %j that a command %s", async (code, _, isRefusal) => {
  const fetch = async () => Response.json({ error: { code, message: "busy" } }, { status: 503 });
  const error: unknown = await firstValueFrom(new NodeClient("http://a", { fetch }).post("/transfer", {})).catch(
    (thrown: unknown) => thrown,
  );
  expect([(error as Error).message, error instanceof Refusal]).toEqual(["busy", isRefusal]);
});
