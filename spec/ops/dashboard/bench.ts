/** Measures the page in Chromium while it receives 10,000 events a second. README.md has the command. */
import { execFileSync } from "node:child_process";
import { chromium } from "playwright-core";

/** Long enough to fill the history, so that the measurement includes the dropping of old events. */
const DURATION_MS = 40_000;

const body = execFileSync(process.execPath, ["scripts/page.mjs", "bench", "spec/ops/dashboard/scripted-page.ts"]);
const browser = await chromium.launch({ executablePath: process.env["CHROMIUM"] ?? "/usr/bin/chromium" });
try {
  const page = await browser.newPage({ viewport: { width: 1280, height: 1300 } });
  await page.route("http://localhost/", (route) => route.fulfill({ contentType: "text/html", body }));
  await page.goto("http://localhost/#load");
  await page.getByLabel("Severity").selectOption("Everything");
  await browser.startTracing(page, { categories: ["disabled-by-default-devtools.timeline"] });
  const times = await page.evaluate(measure, DURATION_MS);
  times["CPU time of each task"] = cpuTimesOf(await browser.stopTracing());
  console.log(`10,000 events a second for ${DURATION_MS / 1000} s; times in ms`);
  console.table(Object.fromEntries(Object.entries(times).map(([name, values]) => [name, summaryOf(values)])));
  console.log(await page.textContent(".reach"));
} finally {
  await browser.close();
}

/** Runs in the browser. */
async function measure(durationMs: number): Promise<Record<string, number[]>> {
  const slider = document.querySelector<HTMLInputElement>("input[type=range]");
  if (slider === null) throw new Error("the page has no slider");
  const frames: number[] = [];
  const longTasks: number[] = [];
  const jumps: number[] = [];
  new PerformanceObserver((tasks) => longTasks.push(...tasks.getEntries().map((task) => task.duration))).observe({
    type: "longtask",
  });
  const nextFrame = (): Promise<number> => new Promise(requestAnimationFrame);
  const startMs = await nextFrame();
  for (let lastMs = startMs; lastMs < startMs + durationMs;) {
    const nowMs = await nextFrame();
    frames.push(nowMs - lastMs);
    lastMs = nowMs;
  }
  for (let i = 0; i < 100; i++) {
    await nextFrame();
    const beforeMs = performance.now();
    slider.valueAsNumber = (((i * 37) % 100) / 100) * Number(slider.max);
    slider.dispatchEvent(new Event("input"));
    await Promise.resolve(); // Preact renders in a microtask
    slider.getBoundingClientRect(); // forces the layout
    jumps.push(performance.now() - beforeMs);
  }
  return { frames, "tasks over 50 ms": longTasks, jumps };
}

/** The tasks of the page's thread, in ms. Unlike the other times, these hardly grow on a busy machine. */
function cpuTimesOf(trace: Buffer): number[] {
  const { traceEvents } = JSON.parse(trace.toString()) as {
    traceEvents: { name: string; tid: number; tdur?: number; args?: { name?: string } }[];
  };
  const threads = traceEvents.filter(({ args }) => args?.name === "CrRendererMain").map(({ tid }) => tid);
  return traceEvents
    .filter(({ name, tid }) => name === "RunTask" && threads.includes(tid))
    .map(({ tdur = 0 }) => tdur / 1000);
}

function summaryOf(values: readonly number[]): Record<string, number> {
  const sorted = values.toSorted((a, b) => a - b);
  const at = (share: number): number => Math.round(sorted[Math.floor(share * (sorted.length - 1))] ?? 0);
  return { count: sorted.length, median: at(0.5), p99: at(0.99), max: at(1) };
}
