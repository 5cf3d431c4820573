/**
 * This build confirms a renewal when it commits. That must be safe with the clients and members of the last release.
 * Usage: node spec/releases/one-holder.mjs
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { builtLastRelease } from "./build-release.mjs";
import { finish, freePorts, ROOT, scratch, start, until } from "./common.mjs";
import { competeUnderQueues } from "./mixed-queue.mjs";

const SEEDS = 20;

const old = await builtLastRelease();

describe("an answer after the holder's deadline revives nothing", { concurrency: 2 }, () => {
  let ports, member;
  before(async () => {
    ports = await freePorts(2);
    member = start([join(import.meta.dirname, "shop-member.mjs"), ROOT, scratch(), ...ports]);
    await until("the member to serve", () => member.out.includes("serving"));
  });
  after(() => member.stop());

  for (const { release, root } of [old, { release: "this build", root: ROOT }])
    test(`in a client of ${release}`, async () => {
      const script = [join(import.meta.dirname, "late-answer.mjs"), root, `http://127.0.0.1:${ports[1]}/shop`];
      const [late, timely] = await Promise.all(["before", "after"].map((when) => finish([...script, when])));
      assert.deepEqual([late.out.trim(), timely.out.trim()], ["false", "true"], late.err + timely.err);
    });
});

test(`a cluster with members of ${old.release} keeps to one holder under long queues and partitions`, async () => {
  const total = { grants: 0, heldBehindQueue: 0 };
  for (let seed = 1; seed <= SEEDS; seed += 1)
    for (const [name, count] of Object.entries(await competeUnderQueues(old.root, seed))) total[name] += count;
  assert.ok(total.grants > 3 * SEEDS && total.heldBehindQueue > SEEDS, JSON.stringify(total));
});
