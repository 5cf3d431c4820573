import { spawnSync } from "node:child_process";
import { resolve } from "node:path";

test("no file of the project has a type error", () => {
  const { status, stdout } = spawnSync("npm run --silent typecheck", {
    cwd: resolve(__dirname, "../.."),
    encoding: "utf8",
    shell: true,
  });
  expect([stdout, status]).toEqual(["", 0]);
});
