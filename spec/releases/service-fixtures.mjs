// Makes the fixtures of `rxraft serve`. Each function fills a folder, and returns what data.check.mjs must find there.
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { withDashboard } from "./browser.mjs";
import { call, cliOf, finish, ROOT, scratch, serve, start, until } from "./common.mjs";

export const SERVICE_FIXTURES = {
  async "kv-one-log"(folder) {
    const service = await startService(folder, nodesAt(20920, "a"));
    await service.fill("a", "only");
    return service.kill();
  },

  async "kv-three-snapshot-changed-behind"(folder) {
    const service = await startService(folder, nodesAt(20922, "abcd"), ["a", "b", "c"]);
    const { runs, up, send, metricsOf, leaderOf, fill } = service;
    const hasVoters = (ids) =>
      until(`the voters ${ids}`, async () => {
        const { voters, votersOutgoing } = (await metricsOf("d")).membership.committed;
        return voters.join("") === ids && votersOutgoing.length === 0;
      });
    await fill("a", "first");
    up("d");
    const d = { address: "127.0.0.1:20928", metadata: { http: "127.0.0.1:20929" }, autoPromote: true };
    await send(await leaderOf("abc"), "POST", "/members", { add: { d } });
    await hasVoters("abcd");
    await send(await leaderOf("abcd"), "POST", "/members", { remove: ["a"] });
    await hasVoters("bcd");
    await runs.a.stop("SIGKILL");
    rmSync(join(folder, "a"), { recursive: true });

    const ids = ["b", "c", "d"];
    const leader = await leaderOf(ids);
    const [behind, follower] = ids.filter((id) => id !== leader);
    await runs[behind].stop("SIGKILL");
    await fill(leader, "second");
    for (const id of [leader, follower]) await send(id, "POST", "/snapshot", { compact: true });
    await fill(leader, "third");
    return { ...(await service.kill()), ids };
  },

  async "backup-of-kv"(folder) {
    const service = await startService(scratch(), nodesAt(20943, "a"));
    await service.fill("a", "saved");
    const endpoint = `127.0.0.1:${service.runs.a.port}`;
    const { code, err } = await finish([cliOf(ROOT), "backup", join(folder, "backup"), "--endpoint", endpoint]);
    assert.equal(code, 0, err);
    return service.kill();
  },

  async "events-json"(folder) {
    const service = await startService(scratch(), nodesAt(20930, "a"));
    await service.fill("a", "seen");
    const { seq, committed } = await service.metricsOf("a");
    const endpoint = `127.0.0.1:${service.runs.a.port}`;
    const events = start([cliOf(ROOT), "events", "--json", "--all", "--since", "start", "--endpoint", endpoint]);
    await until("all events", () => events.out.includes(`"seq":${seq},`) && events.out.endsWith("\n"));
    await events.stop();
    await service.kill();
    writeFileSync(join(folder, "file.jsonl"), events.out);
    return { kind: "recording", leader: "a", foldsTo: { committed } };
  },

  async "dashboard-recording"(folder) {
    const service = await startService(scratch(), nodesAt(20950, "abc"));
    await service.fill("a", "seen");
    const first = await service.leaderOf("abc");
    const leader = first === "c" ? "b" : "c";
    await withDashboard(service.runs.a.port, async (page) => {
      await page.locator(".headline", { hasText: `${first} leads` }).waitFor();
      await service.send(first, "POST", "/transfer", { to: leader });
      await page.locator(".headline", { hasText: `${leader} leads` }).waitFor();
      await sleep(1500); // the recording also gets some time under the new leader
      const download = page.waitForEvent("download");
      await page.getByRole("button", { name: "Save recording" }).click();
      await (await download).saveAs(join(folder, "file.jsonl"));
    });
    await service.kill();
    return { kind: "recording", leader };
  },
};

/** Starts a process for each peer, and follows the keys that the acknowledged writes must give. */
async function startService(folder, nodes, peers = Object.keys(nodes)) {
  const runs = {};
  const keys = {};
  const more = ["--election-timeout-ms", "1500"];
  const up = (id) => (runs[id] = serve(ROOT, id, nodes, join(folder, id), { peers, more }));
  const send = (id, method, route, body) => call(runs[id].port, method, route, body);
  const metricsOf = async (id) => (await send(id, "GET", "/metrics.json")).json;

  function leaderOf(ids) {
    return until("a leader", async () => {
      for (const id of ids) if ((await metricsOf(id)).leadership?.established) return id;
      return null;
    });
  }

  async function put(id, key, value) {
    const { json } = await send(id, "PUT", `/kv/${encodeURIComponent(key)}`, value);
    keys[key] = [Buffer.from(value).toString("base64"), json.revision];
  }

  /** Writes, overwrites and deletes keys through the node `id`. */
  async function fill(id, prefix) {
    for (let i = 0; i < 12; i++) await put(id, `${prefix}/${i}`, `value ${i}`);
    await put(id, `${prefix}/Grüße`, Uint8Array.of(0, 255, 10));
    await put(id, `${prefix}/3`, "overwritten");
    await send(id, "DELETE", `/kv/${encodeURIComponent(`${prefix}/4`)}`);
    delete keys[`${prefix}/4`];
  }

  async function kill() {
    await Promise.all(Object.values(runs).map((run) => run.stop("SIGKILL")));
    return { kind: "kv", nodes, peers, ids: peers, keys };
  }

  await Promise.all(peers.map((id) => up(id).ready()));
  return { runs, up, send, metricsOf, leaderOf, fill, kill };
}

/** Gives each node a Raft port and an HTTP port. */
function nodesAt(firstPort, ids) {
  return Object.fromEntries([...ids].map((id, i) => [id, [firstPort + 2 * i, firstPort + 2 * i + 1]]));
}
