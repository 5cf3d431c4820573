import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Registry } from "@prometheus-io/client";
import { filter, firstValueFrom, lastValueFrom, of, toArray } from "rxjs";
import * as rx from "../../../lib/index.js";
import { opsHandler, storeHandler } from "../../../lib/ops/http/index.js";
import { saveBackup } from "../../../lib/ops/recovery/index.js";
import { recordMetrics, traceProposals } from "../../../lib/ops/telemetry/opentelemetry.js";
import { registerMetrics } from "../../../lib/ops/telemetry/prometheus.js";
import type { Clause } from "./stage.js";

/** Those of the functions that take a store which need its node. */
const OF_MEMBERS: Record<string, (store: never) => unknown> = {
  roleChanges: (store) => rx.roleChanges(store),
  leaderChanges: (store) => rx.leaderChanges(store),
  membershipChanges: (store) => rx.membershipChanges(store),
  recent: (store) => rx.recent(store, 1),
  openSession: (store) => rx.openSession(store),
  whileLeader: (store) => rx.whileLeader(store, () => undefined),
  opsHandler: (store) => opsHandler(store).close(),
  storeHandler: (store) => storeHandler(store, { authorize: () => "read" }).close(),
  saveBackup: async (store) => {
    const directory = await mkdtemp(join(tmpdir(), "backup-"));
    await saveBackup(store, join(directory, "backup")).finally(() => rm(directory, { recursive: true }));
  },
  traceProposals: (store) => traceProposals(store),
};

/** The functions that take a store, other than those of jobs. */
export function helpers(test: Clause): void {
  test("proposeTo dispatches a stream of actions, and can emit a refusal", async ({ store }) => {
    expect(await lastValueFrom(of("one", "two").pipe(rx.proposeTo(store), toArray()))).toMatchObject([
      { value: 1 },
      { value: 2 },
    ]);
    expect(
      await lastValueFrom(of("refused", "three").pipe(rx.proposeTo(store, { onError: "emit" }), toArray())),
    ).toMatchObject([
      { ok: false, command: "refused", error: { name: "ActionRefusedError" } },
      { ok: true, command: "three", applied: { value: 3 } },
    ]);
  });

  test("the exporters take every store", async ({ store }) => {
    const registry = new Registry();
    const exporting = [registerMetrics(store as never, { registry }), recordMetrics(store as never)];
    await using _lock = await store.lock("one");
    await firstValueFrom(store.metrics.pipe(filter(({ application }) => application?.locksHeld === 1)));
    expect(await registry.metrics()).toMatch(/^rxraft_\w*held\w*\{.*\} 1$/m);
    for (const each of exporting) each.unsubscribe();
  });

  test("a function that needs a node works with a member, and tells any other store so", async ({ store }) => {
    await store.dispatch("one");
    for (const [name, call] of Object.entries(OF_MEMBERS)) {
      const outcome = await Promise.resolve()
        .then(() => call(store as never))
        .then(() => "works", String);
      const expected = "node" in store ? /^works$/ : /^ConfigError.*the store of a member/s;
      expect([name, outcome]).toEqual([name, expect.stringMatching(expected)]);
    }
  });
}
