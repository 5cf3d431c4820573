/** The built package on other runtimes than Node.js. The tests of a runtime share one cluster, and run in order. */
import { cpSync, mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { defer, repeat } from "rxjs";
import { connect, watchCluster } from "../../../lib/remote/client/index.js";
import type { RaftMetrics } from "../../../lib/index.js";
import { emptyProject } from "../docs/user-project.js";
import { lineOf } from "../examples/copy.js";
import { Child } from "../../support/child.js";
import { defined } from "../../support/defined.js";
import { ask, begin } from "../../support/http-request.js";
import { reservePorts } from "../../support/ports.js";
import { describeWith, pathOfProgram } from "../../support/programs.js";
import { when } from "../../support/served-store.js";

const IDS = ["a", "b", "c"];
const RUNTIMES = { Bun: ["--no-install"], Deno: ["run", "--allow-all"] };
/** Deno prints this once for any server that reads `request.signal`. */
const DENO_NOTICE = /^Deno.serve: request.signal aborts on successful responses.*\n/;

let project: string;
beforeAll(async () => {
  project = await emptyProject();
  for (const script of ["member.mjs", "client.mjs", "contexts.mjs"])
    cpSync(join(__dirname, script), join(project, script));
});
afterAll(() => rmSync(project, { recursive: true, force: true }));

for (const [runtime, flags] of Object.entries(RUNTIMES))
  describeWith(runtime, `three durable members on ${runtime}`, () => {
    const peers: Record<string, { address: string; metadata: { http: string } }> = {};
    const members = new Map<string, Child>();
    const children: Child[] = [];
    const urlOf = (id: string): string => defined(peers[id]).metadata.http;
    const storeUrls = (): string[] => IDS.map((id) => `${urlOf(id)}/store`);
    const post = (id: string, path: string, body = {}) =>
      ask(urlOf(id) + path, { method: "POST", body: JSON.stringify(body) });

    function run(script: string, ...args: string[]): Child {
      const cwd = join(project, runtime);
      const env = { ...process.env, DO_NOT_TRACK: "1", DENO_NO_UPDATE_CHECK: "1", DENO_DIR: join(cwd, "cache") };
      const child = new Child(defined(pathOfProgram(runtime)), [...flags, join(project, script), ...args], {
        cwd,
        env,
      });
      children.push(child);
      return child;
    }

    async function start(id: string): Promise<void> {
      const member = run("member.mjs", id, JSON.stringify(peers));
      members.set(id, member);
      await lineOf(member, /listening/);
      await metricsWhen(id, ({ leaderId, applied }) => leaderId !== null && applied.index > 0);
    }

    /** Asks on new connections. Bun accepts one only at its first byte, so a spare one of `fetch` outlives a kill. */
    function metricsWhen(id: string, isWanted: (metrics: RaftMetrics) => boolean): Promise<RaftMetrics> {
      const read = async () => (await json(await begin(`${urlOf(id)}/metrics.json`))) as RaftMetrics;
      return when(defer(read).pipe(repeat({ delay: 50 })), isWanted);
    }

    beforeAll(async () => {
      mkdirSync(join(project, runtime));
      for (const id of IDS) {
        const [raft, http] = await reservePorts(2);
        peers[id] = { address: `127.0.0.1:${defined(raft)}`, metadata: { http: `http://127.0.0.1:${defined(http)}` } };
      }
      await Promise.all(IDS.map(start));
    });
    afterAll(() => Promise.all(children.map((child) => child.kill())));

    it("serve state, queries, timers, locks and presence to a client there, and forget its streams", async () => {
      expect(await run("client.mjs", ...storeUrls()).ended).toMatchObject({
        stderr: "",
        code: 0,
        lines: ['{"sum":305,"online":0}'],
      });
      for (const id of IDS) await metricsWhen(id, ({ application }) => application?.streams === 0);
    });

    it("keep the async contexts of visitors apart", async () => {
      expect(await run("contexts.mjs").ended).toMatchObject({
        code: 0,
        lines: ["reducer: nobody", "subscriber of ann: ann", "subscriber of bob: bob"],
      });
    });

    it("serve events, the dashboard and a backup, and refuse a body that is too large", async () => {
      await when(watchCluster(urlOf("a")).metrics, (cluster) =>
        IDS.every((id) => cluster.members[id]?.connection === "live"),
      );
      expect(await (await fetch(urlOf("a"), { headers: { Accept: "text/html" } })).text()).toContain("<title>");
      expect((await post("a", "/backup")).length).toBeGreaterThan(200_000);
      expect(await post("a", "/members", "x".repeat(70_000))).toMatch(/^413 /);
    });

    it("replace a killed leader, and bring it back with a snapshot", async () => {
      const leader = defined((await metricsWhen("a", ({ leaderId }) => leaderId !== null)).leaderId);
      await members.get(leader)?.kill();
      await using store = await connect(storeUrls());
      for (let i = 0; i < 30; i += 1) await store.dispatch({ add: 1, key: `row ${i}`, value: [i / 7, new Date(i)] });
      for (const id of IDS) if (id !== leader) expect(await post(id, "/snapshot", { compact: true })).toMatch(/^200 /);
      await start(leader);
      await metricsWhen(leader, ({ counters }) => counters.snapshotsReceived > 0);
    });

    it("have equal states with every action after all were killed", async () => {
      await Promise.all([...members.values()].map((member) => member.kill()));
      await Promise.all(IDS.map(start));
      await using store = await connect(storeUrls());
      expect(await store.read()).toEqual({ sum: 335, online: 0 });
      expect(await post("a", "/compare")).toContain('"verdict":"equal"');
    });

    it("end by themselves once they have stopped", async () => {
      for (const member of members.values()) {
        member.process.kill("SIGTERM");
        const { code, stderr } = await member.ended;
        expect([code, stderr.replace(DENO_NOTICE, "")]).toEqual([0, ""]);
      }
    });
  });
