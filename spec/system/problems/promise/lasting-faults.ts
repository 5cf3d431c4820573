import type { PeerMessage } from "../../../../lib/index.js";
import type { FaultName } from "../../../../lib/testing/simulation/faults.js";
import type { Dice } from "../../../../lib/testing/simulation/plan.js";
import { type Condition, type Host, IDS, type Kind } from "./service.js";

/** Called once a second for each victim, while the fault is on. `size` is from 0 to 1, and stays the same. */
type Fault = (condition: Condition, given: { size: number; host: Host; dice: Dice; second: number }) => void;

function delay(condition: Condition, more: Condition["delayMs"]): void {
  const { delayMs } = condition;
  condition.delayMs = (message, isInbound) => delayMs(message, isInbound) + more(message, isInbound);
}

const lose = (isLost: (message: PeerMessage, isInbound: boolean) => boolean): Fault => {
  return (condition) => delay(condition, (message, isInbound) => (isLost(message, isInbound) ? Infinity : 0));
};
const hasEntries = (message: PeerMessage): boolean => message.type === "append" && message.entries.length > 0;
const nextTo = ({ id }: Host): string[] => IDS.slice((IDS.indexOf(id) + 1) % 3).slice(0, 1);

export const FAULTS = {
  isolation: (condition) => void (condition.cutTo = IDS),
  "one-way cut": (condition, { host }) => void (condition.cutTo = nextTo(host)),
  "flapping link": (condition, { second }) => void (second % 4 < 2 && (condition.cutTo = IDS)),
  "silent cut": lose(() => true),
  "deaf member": lose((_, isInbound) => isInbound),
  "lost entries": lose((message, isInbound) => isInbound && hasEntries(message)),
  "lost forwarding": lose(({ type }) => type === "forwardRequest"),
  /** The repeats of a request get through too, but only in the same few seconds. */
  "most requests lost"(condition, { size, second }) {
    if (second % 50 < 1 + 4 * size) return;
    condition.queryMs = Infinity;
    delay(condition, ({ type }) => (type === "forwardRequest" ? Infinity : 0));
  },
  loss: (condition, { size, dice }) => delay(condition, () => (dice.chance(0.2 + 0.7 * size) ? Infinity : 0)),
  "delay spike": (condition, { size }) => delay(condition, () => 500 + 8_000 * size),
  "slow link": (condition, { size }) => delay(condition, (message) => (hasEntries(message) ? 30_000 * size : 0)),
  crash: (condition) => void (condition.isDown = true),
  pause: (condition) => void (condition.isPaused = true),
  coup(_, { host: { run, isAnswering }, second, size }) {
    const { role, runningState } = run?.node.metrics.value ?? {};
    if (isAnswering && runningState === "running" && role === "leader" && second % Math.ceil(24 * size) === 0)
      run?.node.stepDown();
  },
  "slow disk": (condition, { size }) => void (condition.syncMs = 500 + 20_000 * size),
  "stuck disk": (condition) => void (condition.isDiskStuck = true),
  "failing fsync": (condition) => void (condition.isSyncFailing = true),
  "disk full": (condition) => void (condition.isDiskFull = true),
  "clock jump": (condition, { size }) => void (condition.wallOffsetMs = 120_000 * (size - 0.5)),
  "throwing reporter": (condition) => void (condition.isReporterThrowing = true),
  "busy application": (condition, { size }) => void (condition.blockMs = 200 + 5_000 * size),
  "frozen application": (condition) => void (condition.isApplicationFrozen = true),
  "slow apply": (condition, { size }) => void (condition.applyMs = 1_000 + 44_000 * size),
  "endless apply": (condition) => void (condition.applyMs = Infinity),
  "endless query": (condition) => void (condition.queryMs = Infinity),
  "failing snapshot"(condition, { host: { run }, second }) {
    condition.isSnapshotFailing = true;
    if (second % 30 === 1) run?.node.takeSnapshot().catch(() => undefined); // the node lists it
  },
} satisfies Record<string, Fault>;

export type LastingFault = keyof typeof FAULTS;

/** Why the simulator's other faults are not drawn. The type names any that is new. */
export const NOT_DRAWN: Record<Exclude<FaultName, LastingFault>, string> = {
  partition: "among three members, it is an isolation",
  bridge: "among three members, it is a one-way cut, which ends the connection",
  "slow disks everywhere": "a slow disk on all",
  "power cut": "each crash loses the writes that are not synced",
  stop: "a crash that is easier on the others",
  suspend: "a pause",
  "slow subscriber": "a busy application",
  doubling: "it fails no call",
  "clock drift": "it fails no call",
  "calling subscriber": "it fails no call",
  "fickle subscriber": "it fails no call",
  flood: "the load is light",
  "torn write": "it happens once",
  "bit rot": "it happens once",
  "lost disk": "it happens once",
  "foreign cluster": "it happens once",
};

export function faultsOf(kind: Kind): LastingFault[] {
  const ofMachine = ["slow apply", "endless apply", "endless query", "failing snapshot"];
  const names = (Object.keys(FAULTS) as LastingFault[]).filter((name) => name !== "most requests lost"); // drawn apart
  return names.filter((name) => kind.includes("plain") || !ofMachine.includes(name));
}
