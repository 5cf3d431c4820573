import { CLIENT_COMMANDS } from "../../../lib/cli/program.js";
import { EXIT } from "../../../lib/cli/terminal.js";
import { CODES } from "../../../lib/events/problems/rules.js";
import { HttpFixture } from "../../support/http-fixture.js";
import { errorCodes, warningCodes } from "../docs/codes.js";
import { commandsBelow, flagsOf } from "../docs/command-line.js";
import { eventReference } from "../docs/event-reference.js";
import { ROOT } from "../docs/markdown.js";
import { metricsReference } from "../docs/metrics-reference.js";
import { served, servedByStoreHandler, servedForInspection } from "../docs/routes.js";
import { sourcesIn } from "../docs/sources.js";
import { type KindOfName, pathOf } from "./cases.js";
import { Declarations } from "./declarations.js";
import { fieldsIn } from "./fields.js";
import { COMMON_FLAGS, withoutValue } from "./listed-names.js";

const OF_A_NODE = ["NodeOptions", "OpenNodeOptions"];

/** For each table of options in the manual, the exported types that have them, or the functions that take them. */
const OPTIONS: Readonly<Record<string, readonly string[]>> = {
  Nodes: OF_A_NODE,
  "Files and TCP": OF_A_NODE,
  Adapters: OF_A_NODE,
  Timeouts: OF_A_NODE,
  Memory: OF_A_NODE,
  "Tests and replays": OF_A_NODE,
  Snapshots: ["SnapshotPolicy"],
  "Comparison of states": ["CompareOptions"],
  TcpTransport: ["TcpTransportOptions"],
  Stores: ["OpenReplicatedOptions"],
  Migrations: ["Migration"],
  Sessions: ["SessionLimits"],
  SQLite: ["DatabaseOptions"],
  Clients: ["ConnectOptions"],
  watchCluster: ["watchCluster"],
  Calls: ["DispatchOptions", "UserOptions", "ReadOptions", "MembershipOptions", "RemoteStore.dispatch"],
  Locks: ["LockOptions"],
  "The log": ["CommittedOptions"],
  Jobs: ["whileLeader", "whileHolding"],
  Pipes: ["pipeTransitions"],
  Schedules: ["onSchedule"],
  proposeTo: ["proposeTo"],
  bufferEvents: ["BufferEventsOptions"],
  recent: ["recent"],
  toAlerts: ["toAlerts"],
  waitFor: ["WaitOptions"],
  "Test clusters": ["TestStoresOptions", "TestClientOptions"],
  storeHandler: ["StoreHandlerOptions"],
  Grants: ["Grant"],
  opsHandler: ["OpsOptions"],
  "limits of storeHandler": ["StoreLimits"],
  "limits of opsHandler": ["OpsLimits"],
};

/** The names that this build has, by their kind. They come from the code, and never from today's manual. */
export async function builtNames(): Promise<Record<KindOfName, string[]>> {
  const declarations = new Declarations();
  const exported = [...declarations.exports.values()].flat();
  const telemetry = sourcesIn("lib/ops/telemetry");
  return {
    export: [...declarations.exports].flatMap(([entryPoint, names]) => withParts(entryPoint, names)),
    option: Object.entries(OPTIONS).flatMap(([table, owners]) =>
      owners.flatMap((owner) => withParts(table, declarations.optionsOf(owner))),
    ),
    command: await commands(),
    "exit code": Object.values(EXIT).map(String),
    ...(await ofService()),
    ...fieldsIn(eventReference(ROOT), metricsReference(ROOT), { followsTypes: true }),
    error: [
      ...errorCodes()
        .filter(([name = ""]) => exported.includes(name))
        .map((parts) => pathOf(...parts)),
      ...withParts(pathOf("JobError", "reason"), declarations.valuesOf("JobError.reason")),
    ],
    warning: warningCodes(),
    problem: [...CODES],
    span: telemetry.flatMap(({ text }) => text.match(/(?<=startSpan\(")[\w.]+/g) ?? []),
  };
}

async function commands(): Promise<string[]> {
  const flags = new Map<string, string[]>();
  for (const command of await commandsBelow(""))
    flags.set(command, [...(await flagsOf(command)).keys()].map(withoutValue));
  const ofClients = CLIENT_COMMANDS.map(({ name }) => flags.get(name) ?? []);
  const common = ofClients.flat().filter((flag) => ofClients.every((own) => own.includes(flag)));
  return [...flags, [COMMON_FLAGS, common] as const].flatMap(([command, own]) => withParts(command, own));
}

async function ofService(): Promise<Record<"route" | "series", string[]>> {
  const http = await HttpFixture.open();
  try {
    const { routes, registry } = http.service.ops;
    const requests = [...served(routes), ...servedForInspection(), ...(await servedByStoreHandler())];
    return {
      route: requests.map((request) => request.replace(/ for \w+$/, "")),
      series: (await registry.metrics()).match(/(?<=# TYPE rxraft_)\w+/g) ?? [],
    };
  } finally {
    await http.close();
  }
}

function withParts(owner: string, parts: readonly string[]): string[] {
  return [owner, ...parts.map((part) => pathOf(owner, part))];
}
