import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { IDS } from "../cluster.js";
import type { Stage } from "../stage.js";
import { type Check, checkOf, type StoredOrder } from "./ledger.js";
import { type Member, type OrdersService, USERS } from "./service.js";

/** How long the pipe and the timers may take to catch up after the load, and how long a list may. */
const PIPE_PATIENCE_MS = 30_000;
const LIST_PATIENCE_MS = 5000;
const RETRY_MS = 1000;
const REPEATED_KEYS = 200;
/** The cluster keeps a key for an hour. */
const OLDEST_KEY_MS = 55 * 60_000;

/**
 * Reports each check. Timers go on firing meanwhile, so only those count that were due when the load ended.
 * @throws {Error} that names the failed checks.
 */
export async function checkService({ report, progress }: Stage, service: OrdersService): Promise<void> {
  progress("checking");
  const endedAt = Date.now();
  const { ledger, members } = service;
  const failed: string[] = [];
  const judge = (name: string, { checked, wrong, example = "" }: Check): void => {
    if (wrong > 0) failed.push(`"${name}"`);
    const verdict = wrong > 0 ? `**failed**: ${example}` : checked > 0 ? "passed" : "nothing to check";
    report.row("checks", name, String(checked), String(wrong), verdict);
  };

  await service.sample();
  judge("no write was refused", ledger.checkRefusals());
  judge("the pipe has delivered everything", await checkPipe(service, endedAt));
  judge("followed lists equal fresh queries", await checkLists(members));
  // Before the tables are read, so that they would show a second order.
  judge("a repeated key gets its first result", await checkKeys(service));
  for (const [at, member] of members.entries()) {
    const rows = await ordersOf(member);
    judge(`each acknowledged order exists once on ${IDS[at] ?? ""}`, ledger.checkOrders(rows));
    judge(`due timers have fired on ${IDS[at] ?? ""}`, ledger.checkTimers(rows, endedAt));
  }
  if (failed.length > 0) throw new Error(`these checks have failed: ${failed.join(", ")}`);
}

function checkPipe(service: OrdersService, endedAt: number): Promise<Check> {
  return within(PIPE_PATIENCE_MS, async () => {
    await service.sample();
    return service.ledger.checkPipe(endedAt);
  });
}

/** A timer may change a list while it is compared, so the lists that differ are compared again. */
function checkLists(members: readonly Member[]): Promise<Check> {
  let stale: string[][] = [];
  return within(LIST_PATIENCE_MS, async () => {
    stale = await Promise.all(members.map((member, at) => member.ask("staleLists", { among: stale[at] })));
    return checkOf(USERS.length, stale.flat());
  });
}

/** Repeats calls of all ages, each on another member than the first time. */
async function checkKeys({ members, results }: OrdersService): Promise<Check> {
  const kept = results.filter(({ order }) => order.placedAt > Date.now() - OLDEST_KEY_MS);
  const chosen = kept.filter((_, at) => at % Math.ceil(kept.length / REPEATED_KEYS) === 0);
  const faults: string[] = [];
  for (const { order, at } of chosen) {
    const result = await members[(at + 1) % members.length]?.ask("repeat", order);
    if (!isDeepStrictEqual(result, order)) faults.push(`${JSON.stringify(result)} for order ${order.id}`);
  }
  return checkOf(chosen.length, faults);
}

async function ordersOf(member: Member): Promise<StoredOrder[]> {
  const rows: (StoredOrder & { rowid: number })[] = [];
  for (;;) {
    const page = await member.ask("page", { after: rows.at(-1)?.rowid ?? 0 });
    if (page.length === 0) return rows;
    rows.push(...page);
  }
}

/** Repeats a check until it passes, or its time is over. */
async function within(patienceMs: number, check: () => Promise<Check>): Promise<Check> {
  for (const endsAt = performance.now() + patienceMs; ; await sleep(RETRY_MS)) {
    const result = await check();
    if (result.wrong === 0 || performance.now() >= endsAt) return result;
  }
}
