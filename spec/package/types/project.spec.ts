import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { long } from "../../support/long.js";

long(test)("no file of the project has a type error", () => {
  const { status, stdout } = spawnSync("npm run --silent typecheck", {
    cwd: resolve(__dirname, "../../.."),
    encoding: "utf8",
    shell: true,
  });
  expect([stdout, status]).toEqual(["", 0]);
});

test("tsconfig.json doesn't lead tsx to the sources, where an example can't start its threads", () => {
  const config = readFileSync(resolve(__dirname, "../../../tsconfig.json"), "utf8");
  expect(config).not.toMatch(/"\.\/lib\/[^"]*(?<!\.d)\.ts"/);
});
