import { execFileSync } from "node:child_process";
import { buildSync } from "esbuild";

test("a table that is full of tiny timers or wills takes at most the 300 MiB of the manual", () => {
  const entryPoints = ["spec/store/time/fill-timers.ts"];
  const { outputFiles } = buildSync({ entryPoints, bundle: true, platform: "node", write: false });
  const input = outputFiles.map(({ text }) => text).join("");
  const printed = execFileSync(process.execPath, ["--expose-gc", "-"], { input, encoding: "utf8" });
  const sizesMib = JSON.parse(printed) as number[];
  expect(Math.min(...sizesMib)).toBeGreaterThan(64);
  expect(Math.max(...sizesMib)).toBeLessThan(300);
});
