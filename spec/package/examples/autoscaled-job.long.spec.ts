import type { Child } from "../../support/child.js";
import { describeOnPosix } from "../../support/platform.js";
import { lineOf, useCopyOf } from "./copy.js";

describeOnPosix("the example of an autoscaled job", () => {
  const copy = useCopyOf("autoscaled-job");

  it("runs each job in one replica while replicas come, leave and are killed, and writes every report", async () => {
    const member = copy.start("member.ts");
    await lineOf(member, /the store is at/);
    const first = copy.start("replica.ts");
    const tokens = [await takeOver(first)];

    const second = copy.start("replica.ts");
    await lineOf(second, /connected/);
    await lineOf(first, /report/, first.lines.length);
    expect(second.lines).toEqual(["connected"]);
    first.process.kill("SIGTERM");
    expect(await first.ended).toMatchObject({ code: 0, stderr: "", lines: expect.arrayContaining([LEAVES]) });
    tokens.push(await takeOver(second));

    const third = copy.start("replica.ts");
    await lineOf(third, /connected/);
    await second.kill();
    tokens.push(await takeOver(third));
    await lineOf(third, /report/, third.lines.length);

    for (const child of [third, member]) {
      child.process.kill("SIGTERM");
      expect(await child.ended).toMatchObject({ code: 0, stderr: "" });
    }
    expect(tokens).toEqual([...new Set(tokens)].toSorted((a, b) => a - b));
    // The killed replica may have left a slot unfinished, which the next one repeats.
    const slots = [first, second, third].flatMap(({ lines }) => lines.flatMap(slotOf));
    const firstAttempts = slots.filter(({ attempt }) => attempt === 1).map(({ time }) => time);
    expect(new Set(firstAttempts).size).toBe(firstAttempts.length);
    const times = [...new Set(slots.map(({ time }) => time))];
    expect(times).toEqual(times.map((_, i) => Math.min(...times) + 1_000 * i));
  });
});

const LEAVES = "leaves the outbox";

/** Waits until the replica runs both jobs, and returns its fencing token for the outbox. */
async function takeOver(replica: Child): Promise<number> {
  await lineOf(replica, /report/);
  return Number((await lineOf(replica, /takes the outbox/)).split(" ").at(-1));
}

function slotOf(line: string): { readonly time: number; readonly attempt: number }[] {
  const [, time, attempt] = /for (\S+), attempt (\d+)/.exec(line) ?? [];
  return time === undefined ? [] : [{ time: Date.parse(time), attempt: Number(attempt) }];
}
