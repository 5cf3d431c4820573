import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { Agent } from "node:http";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { ROOT } from "../docs/markdown.js";
import { ask } from "../../support/http-request.js";
import { describeOnPosix } from "../../support/platform.js";
import { useCopyOf } from "./copy.js";

/** Without these, pm2 asks its makers' server for its newest version. */
const OFFLINE = { PM2_DISCRETE_MODE: "true", PM2_DISABLE_VERSION_CHECK: "true", PM2_NO_INTERACTION: "true" };

describeOnPosix("the recipe for pm2", () => {
  const copy = useCopyOf("pm2");
  let home: string;
  let url: string;
  let drawn = 0;

  const pm2 = async (...args: string[]): Promise<string> => {
    const options = { cwd: copy.directory, env: { ...copy.env, ...OFFLINE, PM2_HOME: home } };
    const command = [join(ROOT, "node_modules/pm2/bin/pm2"), ...args];
    return (await promisify(execFile)(process.execPath, command, options)).stdout;
  };
  const logs = (kind: "out" | "error"): string =>
    readdirSync(join(home, "logs"))
      .filter((name) => name.includes(kind))
      .map((name) => readFileSync(join(home, "logs", name), "utf8"))
      .join("");
  /** Waits until members have started so often. A worker that crashes ends the wait. */
  const memberStarts = async (count: number): Promise<void> => {
    while (logs("out").split("is a member").length <= count && logs("error") === "") await setTimeout(50);
    expect(logs("error")).toBe("");
  };

  describe("with four workers", () => {
    beforeAll(async () => {
      home = mkdtempSync(join(tmpdir(), "pm2-")); // short, because it has sockets
      url = await copy.translate("http://127.0.0.1:8700");
      await pm2("start", "ecosystem.config.cjs");
      await memberStarts(3);
      while ((await ask(url).catch(() => null)) === null) await memberStarts(3).then(() => setTimeout(50));
    });
    afterAll(async () => {
      await pm2("kill");
      rmSync(home, { recursive: true });
    });

    it.each([
      { reloads: 1, flags: ["--parallel", "1"] },
      { reloads: 2, flags: [] },
    ])("answers every request during `pm2 reload` with $flags, and no ticket is lost or doubled", async (step) => {
      const answers: string[] = [];
      let isReloading = true;
      const agent = new Agent({ keepAlive: true });
      const callers = [false, false, agent, agent].map(async (agent) => {
        while (isReloading) {
          const answer = await ask(url, { method: "POST", agent }).catch(String);
          // A server may close an idle connection just as it is reused. If that request counted, a ticket would be missing.
          if (agent === false || !/hang up|ECONNRESET|EPIPE/.test(answer)) answers.push(answer);
        }
      });
      try {
        await pm2("reload", "tickets", ...step.flags);
        await memberStarts(3 + 3 * step.reloads);
      } finally {
        isReloading = false;
        await Promise.all(callers);
        agent.destroy();
      }
      answers.push(await ask(url, { method: "POST" }));

      expect(answers.filter((answer) => !answer.startsWith("200 "))).toEqual([]);
      const tickets = answers.map((answer) => Number(answer.slice(4))).toSorted((a, b) => a - b);
      expect(tickets).toEqual(tickets.map((_, i) => drawn + 1 + i));
      drawn += tickets.length;
      // Each worker was replaced once, and none has crashed or had to be killed.
      const exits = readFileSync(join(home, "pm2.log"), "utf8").match(/exited with code \[\d+\] via signal \[\w+\]/g);
      expect(exits).toEqual(Array(4 * step.reloads).fill("exited with code [0] via signal [SIGINT]"));
    });

    it("answers a request that arrives after its worker has accepted the connection and begun to stop", async () => {
      const { hostname, port } = new URL(url);
      const early = connect(Number(port), hostname);
      await once(early, "connect");
      const answer = text(early);
      // This sends no request, because `node:cluster` may never answer one that arrives as the last worker closes.
      const isListening = async () => {
        const probe = connect(Number(port), hostname);
        const outcome = await once(probe, "connect").then(() => "connected", String);
        probe.destroy();
        return !outcome.includes("ECONNREFUSED");
      };
      const sendLate = async () => {
        while (await isListening()) await setTimeout(10);
        early.write("GET / HTTP/1.0\r\n\r\n");
      };
      await Promise.all([pm2("delete", "tickets"), sendLate()]);
      expect(await answer).toMatch(/^HTTP\/1.1 405/);
    });
  });
});
