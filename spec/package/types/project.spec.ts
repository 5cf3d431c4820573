import { readFileSync } from "node:fs";
import { resolve } from "node:path";

test("tsconfig.json doesn't lead tsx to the sources, where an example can't start its threads", () => {
  const config = readFileSync(resolve(__dirname, "../../../tsconfig.json"), "utf8");
  expect(config).not.toMatch(/"\.\/lib\/[^"]*(?<!\.d)\.ts"/);
});
