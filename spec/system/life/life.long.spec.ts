/**
 * One service lives through the procedures of docs/operations/membership.md and docs/operations/backup-and-recovery.md, while its users go on. Every wait
 * is for a condition, so how long anything takes is left to `simulation/`.
 */
import type { MembersReport } from "../../../lib/ops/http/member-report.js";
import { useCopyOf } from "../../package/examples/copy.js";
import { everyTenth, Webhook } from "../../sqlite/orders-webhook.js";
import { defined } from "../../support/defined.js";
import { describeWith } from "../../support/programs.js";
import { needing } from "../../support/skipping.js";
import { canMountSmallDisk } from "../chaos/disk-faults.js";
import { DISK_STEPS, DiskSteps, mountSmallDisks } from "./disk-steps.js";
import { DRIVER_STEPS, DriverSteps, EARLIER_SQLITE, installDriver } from "./driver-steps.js";
import { MISTAKE_STEPS, MistakeSteps } from "./mistake-steps.js";
import { Patience } from "./patience.js";
import { skipStuckValue } from "./pipe-steps.js";
import { REDUCER_STEPS, ReducerSteps } from "./reducer-steps.js";
import type { StateKind } from "./releases.js";
import { Service } from "./service.js";
import { correctSlowly } from "./slow-correction.js";
import type { Order } from "./table-orders.js";
import { Users } from "./users.js";

const FOUNDERS = ["a", "b", "c"];
/** The page holds a lock with the longest TTL, for which a new history would wait. The data knows that holder. */
const SHORT_LOCK_WAIT = ["--lock-wait-s", "1"];

jest.setTimeout(900_000); // a life takes minutes on a slow machine

describeWith("HAProxy", "the life of a service", () => {
  const copy = useCopyOf("orders", { isCompiled: true });
  const cleanUps: (() => unknown)[] = [];
  const atEnd = (cleanUp: () => unknown): void => void cleanUps.unshift(cleanUp);
  afterEach(async () => {
    for (const cleanUp of cleanUps.splice(0)) await cleanUp();
  });

  it("loses nothing and keeps every feature working, on a reducer with tables", () => live("a reducer with tables"));
  it("loses nothing to mistakes with directories, on a reducer", () => makeMistakes("a reducer with tables"));
  it("loses nothing when its reducer is edited", async () => {
    const parts = await begin("a reducer with tables", (service) => (service.release = 1));
    await takeSteps(new ReducerSteps(...parts), REDUCER_STEPS, parts);
  });

  describe("with a database", () => {
    it("loses nothing to mistakes with directories, on SQLite", () => makeMistakes("SQLite"));
    it("loses nothing and keeps every feature working, on SQLite", () => live("SQLite"));
    it("loses only the skipped value when its webhook is stuck", async () => {
      const parts = await begin("SQLite", (service) => (service.release = 1));
      await takeSteps({ skipStuckValue: () => skipStuckValue(...parts) }, ["skipStuckValue"], parts);
    });

    needing(
      "the right to mount a tmpfs",
      canMountSmallDisk(),
      it,
    )("loses nothing on disks that fill up", async () => {
      const parts = await begin("SQLite", async (service) => {
        service.release = 1;
        await mountSmallDisks(service, atEnd);
      });
      await takeSteps(new DiskSteps(...parts), DISK_STEPS, parts);
    });

    const itWithTwoDrivers = needing(
      "an earlier better-sqlite3 (see CONTRIBUTING.md)",
      EARLIER_SQLITE !== undefined,
      it,
    );
    itWithTwoDrivers("loses nothing when better-sqlite3 is upgraded", async () => {
      const parts = await begin("SQLite", (service) => {
        service.release = 1;
        installDriver(service, "earlier");
        atEnd(() => installDriver(service, "current"));
      });
      await takeSteps(new DriverSteps(...parts), DRIVER_STEPS, parts);
    });
  });

  async function live(kind: StateKind): Promise<void> {
    const [service, users, patience] = await begin(kind);
    expect((await users.check())[0]).not.toHaveProperty("note");
    await takeSteps(new Life(service, users, patience), STEPS, [service, users, patience]);
  }

  async function makeMistakes(kind: StateKind): Promise<void> {
    const parts = await begin(kind, (service) => (service.release = 1));
    await takeSteps(new MistakeSteps(...parts), MISTAKE_STEPS, parts);
  }

  /** @param prepare runs before the founders start. */
  async function begin(kind: StateKind, prepare?: (service: Service) => unknown): Promise<Parts> {
    const patience = new Patience();
    const webhook = await Webhook.open(everyTenth);
    atEnd(() => webhook[Symbol.asyncDispose]());
    const service = await Service.open({ copy, kind, patience, webhookUrl: webhook.url, atEnd });
    service.place(...FOUNDERS);
    await prepare?.(service);
    await service.start(...FOUNDERS);
    await service.ready(...FOUNDERS);
    const users = await Users.arrive(service, patience, webhook);
    atEnd(() => users.leave());
    return [service, users, patience];
  }
});

type Parts = readonly [Service, Users, Patience];

async function takeSteps<Step extends string>(
  operator: Record<NoInfer<Step>, () => Promise<void>>,
  steps: readonly Step[],
  [service, users, patience]: Parts,
): Promise<void> {
  for (const step of steps) {
    try {
      await operator[step]();
      await check(service, users, patience);
    } catch (cause) {
      throw new Error(`the life has failed at the step ${step}`, { cause });
    }
  }
  await service.kill(...FOUNDERS);
}

async function check(service: Service, users: Users, patience: Patience): Promise<void> {
  expect((await users.check()).filter((order) => !("note" in order))).toEqual([]);
  if (service.kind === "SQLite") await users.checkCorrection();
  if (service.running.size < service.peers.size) return;
  const ids = [...service.peers.keys()];
  await patience.until(async () => expect(votersIn(await service.members())).toEqual(ids));
  await service.online("compare");
}

const STEPS = [
  "releaseWithMigration",
  "slowCorrection",
  "replaceDisk",
  "growToFive",
  "shrinkToThree",
  "moveOneByOne",
  "moveAllAtOnce",
  "backUp",
  "restoreWithMajority",
  "startLastMember",
  "loseMajority",
] as const;

/** What the operator does. */
class Life {
  /** What was acknowledged before the backup. */
  #backedUp: readonly Order[] = [];

  constructor(
    private readonly service: Service,
    private readonly users: Users,
    private readonly patience: Patience,
  ) {}

  async releaseWithMigration(): Promise<void> {
    const { service } = this;
    service.release += 1;
    for (const id of FOUNDERS) {
      await service.stop(id);
      await this.#launch(id);
    }
  }

  async slowCorrection(): Promise<void> {
    if (this.service.kind === "SQLite") await correctSlowly(this.service, this.users, this.patience);
  }

  async replaceDisk(): Promise<void> {
    const id = await this.patience.until(async () => defined((await this.service.members()).leader).id);
    await this.service.kill(id);
    this.service.moveAside(id);
    await this.#launch(id);
  }

  async growToFive(): Promise<void> {
    const { service } = this;
    service.place("d", "e");
    await service.start("d", "e");
    for (const id of ["d", "e"])
      await service.change(["member", "add", ...this.#addressesOf(id), "--wait"], (report) =>
        votersIn(report).includes(id),
      );
  }

  /** One of the two that go is the leader. */
  async shrinkToThree(): Promise<void> {
    const { service } = this;
    await service.change(["transfer", "--to", "d"], ({ leader }) => leader?.id === "d");
    for (const id of ["d", "e"]) {
      await service.change(["member", "remove", id], (report) => memberIn(report, id) === undefined);
      await service.stop(id);
      service.peers.delete(id);
    }
  }

  /** Each member returns at a new address with corrected `PEERS`. Only then does the operator tell the cluster. */
  async moveOneByOne(): Promise<void> {
    const { service } = this;
    for (const id of FOUNDERS) {
      await service.stop(id);
      service.place(id);
      await this.#launch(id);
    }
    // All but the last have an older list.
    for (const id of FOUNDERS.slice(0, -1)) {
      await service.stop(id);
      await this.#launch(id);
    }
    for (const id of FOUNDERS)
      await service.change(["member", "set-address", ...this.#addressesOf(id)], (report) => this.#hasMoved(report, id));
  }

  async moveAllAtOnce(): Promise<void> {
    const { service } = this;
    await service.kill(...FOUNDERS);
    service.place(...FOUNDERS);
    for (const id of FOUNDERS)
      await service.offline("recover", "--data", service.dataOf(id), "--addresses", service.peerList);
    await this.#launch(...FOUNDERS);
    await this.patience.until(async () => {
      const report = await service.members();
      expect(FOUNDERS.filter((id) => this.#hasMoved(report, id))).toEqual(FOUNDERS);
    });
  }

  async backUp(): Promise<void> {
    this.#backedUp = this.users.customers.receipts;
    await this.service.online("backup", this.service.pathOf("monday.backup"), "--yes");
  }

  async restoreWithMajority(): Promise<void> {
    const { service, users } = this;
    const later = await users.customers.place();
    await service.kill(...FOUNDERS);
    service.moveAside(...FOUNDERS);
    const node = ["--id", "a", "--data", service.dataOf("a"), "--peers", service.peerList];
    await service.offline("restore", service.pathOf("monday.backup"), ...node, ...SHORT_LOCK_WAIT);
    this.#beginHistory(this.#backedUp);
    await this.#launch("a", "b");
    expect((await users.ordersOf("b")).map(({ id }) => id)).not.toContain(later.id);
  }

  startLastMember(): Promise<void> {
    return this.#launch("c");
  }

  async loseMajority(): Promise<void> {
    const { service, users } = this;
    const { receipts } = users.customers;
    await users.ordersOf("c"); // so all of these have reached the survivor
    await service.kill("a", "b");
    await service.stop("c");
    await service.offline("recover", "--data", service.dataOf("c"), "--lost-majority", ...SHORT_LOCK_WAIT);
    service.moveAside("a", "b");
    this.#beginHistory(receipts);
    await this.#launch("c", "a", "b");
  }

  async #launch(...ids: string[]): Promise<void> {
    await this.service.start(...ids);
    await this.service.ready(...ids);
  }

  /** It may run the slots again that it has lost. */
  #beginHistory(kept: readonly Order[]): void {
    this.users.customers.rewind(kept);
    this.service.processes = [];
  }

  #addressesOf(id: string): string[] {
    return [id, defined(this.service.peers.get(id)).raft, "--http", `${this.service.originOf(id)}/raft`];
  }

  #hasMoved(report: MembersReport, id: string): boolean {
    const { address, http } = defined(memberIn(report, id));
    return address === this.service.peers.get(id)?.raft && http === `${this.service.originOf(id)}/raft`;
  }
}

function memberIn({ committed }: MembersReport, id: string) {
  return committed.members.find((member) => member.id === id);
}

function votersIn({ committed }: MembersReport): string[] {
  return committed.members.flatMap(({ id, role }) => (role === "voter" ? [id] : [])).sort();
}
