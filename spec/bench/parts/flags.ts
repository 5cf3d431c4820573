import { startRxraft } from "../cluster.js";
import { together } from "../load.js";
import { OrdersService } from "../orders-service/service.js";
import type { Stage } from "../stage.js";
import { type Contestant, inTurns, warmUp } from "../turns.js";
import { type Process, residentMiB } from "../usage.js";
import { CALLERS, spreadOver } from "./requests.js";

/** What the manual recommends for a small container. */
export const MANUAL_FLAGS = ["--max-old-space-size=256", "--max-semi-space-size=4"];

const VARIANTS = [
  { name: "with the manual's flags", flags: MANUAL_FLAGS },
  { name: "without flags", flags: [] },
];

interface System extends Contestant {
  readonly servers: readonly Process[];
}

/** The memory that the manual's flags save, and the rate that they cost. */
export async function heapFlags(stage: Stage): Promise<void> {
  await compare(stage, "a reducer, 3 / 63 / 1,023 callers", CALLERS, startReducer);
  await stage.optional("the orders service", () =>
    compare(stage, "the orders service, 63 callers", [{ callers: 63 }], startOrders),
  );
}

async function compare(
  stage: Stage,
  title: string,
  workloads: readonly { callers: number }[],
  start: (stage: Stage, name: string, flags: readonly string[]) => Promise<System>,
): Promise<void> {
  const systems: System[] = [];
  for (const { name, flags } of VARIANTS) systems.push(await start(stage, name, flags));
  stage.report.rates(title, await inTurns(stage, systems, workloads));
  const memory = systems.map(({ servers }) => residentMiB(servers) / servers.length);
  stage.report.figure(`${title}: memory of one member afterwards, with / without the flags`, memory, "MiB");
}

async function startReducer(stage: Stage, name: string, flags: readonly string[]): Promise<System> {
  const env = (): NodeJS.ProcessEnv => ({ NODE_OPTIONS: flags.join(" ") });
  return await warmUp(stage, spreadOver(await startRxraft(stage, name, "rows", { env })));
}

async function startOrders(stage: Stage, name: string, flags: readonly string[]): Promise<System> {
  const service = await OrdersService.start(stage, { flags: ["--no-memory-reducer", ...flags] });
  const { members } = service;
  await service.runCallers(4, stage.setting.warmUpSeconds);
  return {
    name,
    servers: members,
    async load(order) {
      const share = { ...order, callers: order.callers / members.length, isApart: true };
      const loads = await Promise.all(members.map((member) => member.ask("load", share)));
      await service.sample(); // The members keep their records until then.
      return together(loads);
    },
  };
}
