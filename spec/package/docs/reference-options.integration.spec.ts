/** docs/reference/options.md and limits.md have every option of the code, no other, and the right defaults. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import ts from "typescript";
import { checked } from "../../../lib/base/check.js";
import { systemClock } from "../../../lib/base/ports.js";
import { DEFAULT_CORE_OPTIONS } from "../../../lib/core/options.js";
import { DEFAULT_LIMITS, DEFAULT_SNAPSHOT_POLICY } from "../../../lib/node/engine/options.js";
import { DEFAULT_TCP_OPTIONS } from "../../../lib/node/transport/tcp/options.js";
import { DEFAULT_OPS_LIMITS } from "../../../lib/ops/http/limits.js";
import { resolveStoreLimits } from "../../../lib/ops/http/store/routes.js";
import { TIMER_BYTES } from "../../../lib/store/context.js";
import { DATABASE_TIMER_BYTES } from "../../../lib/sqlite/timers/timer-index.js";
import { MAX_CLAIMS } from "../../../lib/store/coordination/claim.js";
import { MAX_SCHEDULES } from "../../../lib/store/coordination/schedule-table.js";
import { JOB_OPTIONS, jobSettings } from "../../../lib/store/jobs/job-settings.js";
import { SCHEDULE_OPTIONS } from "../../../lib/store/jobs/on-schedule.js";
import { capacityOf, KEY_LIMIT } from "../../../lib/store/sessions/keys/key-limits.js";
import { MAX_REMOTE_SESSIONS } from "../../../lib/store/sessions/command-meta.js";
import { DEFAULT_SESSION_LIMITS } from "../../../lib/store/sessions/session-limits.js";
import { defined } from "../../support/defined.js";
import { ROOT } from "./markdown.js";
import { amountOf, ReferencePage } from "./reference-page.js";
import { sourcesIn } from "./sources.js";

const options = new ReferencePage("options.md");
const limits = new ReferencePage("limits.md");

// Only the files that declare options, because the whole library takes seconds to load.
const declaring = sourcesIn("lib").filter(({ text }) => /^export interface \w*(Options|Limits)\b/m.test(text));
const others = ["store/reducer/migrations.ts", "remote/member/rights.ts", "remote/client/credentials.ts"];
const program = ts.createProgram(
  [...declaring.map(({ path }) => path), ...others.map((file) => join(ROOT, "lib", file))],
  { module: ts.ModuleKind.NodeNext, lib: ["lib.es5.d.ts"], types: [], noResolve: true },
);

/** The members for users of these interfaces, each given as `path/in/lib.ts#Name`, with the inherited ones. */
function membersOf(...types: readonly string[]): string[] {
  const members = types.flatMap((type) => {
    const [file = "", name] = type.split("#");
    const { statements } = defined(program.getSourceFile(join(ROOT, "lib", file)));
    const declaration = defined(statements.filter(ts.isInterfaceDeclaration).find((each) => each.name.text === name));
    return program.getTypeChecker().getTypeAtLocation(declaration).getProperties();
  });
  const isForUsers = (member: ts.Symbol): boolean =>
    !member.getJsDocTags().some(({ name }) => name === "internal" || name === "deprecated");
  return [...new Set(members.filter(isForUsers).map(({ name }) => name))].toSorted();
}

const NODE_SECTIONS = ["Nodes", "Files and TCP", "Adapters", "Timeouts", "Memory", "Tests and replays"];

describe("the page of options", () => {
  it("has exactly the options of a node", () => {
    expect(NODE_SECTIONS.flatMap((heading) => options.names("option", heading)).toSorted()).toEqual(
      membersOf("node/engine/options.ts#NodeOptions", "open/open.ts#OpenNodeOptions"),
    );
  });

  it.each([
    ["Snapshots", "node/engine/options.ts#SnapshotPolicy"],
    ["Comparison of states", "node/engine/comparison/options.ts#CompareOptions"],
    ["TcpTransport", "node/transport/tcp/options.ts#TcpTransportOptions"],
    ["Stores", "open/open.ts#OpenReplicatedOptions"],
    ["Migrations", "store/reducer/migrations.ts#Migration"],
    ["Sessions", "store/sessions/session-limits.ts#SessionLimits"],
    ["SQLite", "open/sqlite/options.ts#DatabaseOptions"],
    ["Clients", "remote/client/connect.ts#ConnectOptions"],
    ["watchCluster", "remote/watch/watch-cluster.ts#WatchOptions"],
    ["Locks", "store/coordination/lock.ts#LockOptions"],
    ["The log", "base/call.ts#CommittedOptions"],
    ["storeHandler", "ops/http/store/handler.ts#StoreHandlerOptions"],
    ["Grants", "remote/member/rights.ts#Grant"],
    ["opsHandler", "ops/http/handler.ts#OpsOptions"],
  ])("has under %s exactly the members of %s", (heading, type) => {
    expect(options.names("option", heading)).toEqual(membersOf(type));
  });

  it("has exactly the options of calls", () => {
    expect(options.names("option", "Calls")).toEqual(
      [
        ...membersOf(
          "store/interface.ts#DispatchOptions",
          "store/user-option.ts#UserOptions",
          "base/call.ts#ReadOptions",
          "base/call.ts#MembershipOptions",
        ),
        "token", // of `RemoteStore`, where its type has no name
      ].sort(),
    );
  });

  it("has exactly the options of jobs and schedules", () => {
    const ofWhileLeader = ["name"]; // its type has no name of its own
    expect(options.names("option", "Jobs")).toEqual(
      [...membersOf("store/jobs/while-holding.ts#HoldingOptions"), ...ofWhileLeader].toSorted(),
    );
    expect(
      [...options.names("option", "Schedules"), ...membersOf("store/jobs/job-settings.ts#JobOptions")].toSorted(),
    ).toEqual(membersOf("store/jobs/on-schedule.ts#AnywhereOptions"));
  });

  it("has the defaults of a node", () => {
    const shown = NODE_SECTIONS.flatMap((heading) => Object.entries(options.defaults("option", heading)));
    // The default of `stallThresholdMs` is another option.
    expect(Object.fromEntries(shown)).toEqual({
      ...DEFAULT_CORE_OPTIONS,
      ...DEFAULT_LIMITS,
      stallThresholdMs: undefined,
    });
  });

  it.each([
    ["Snapshots", DEFAULT_SNAPSHOT_POLICY],
    ["TcpTransport", DEFAULT_TCP_OPTIONS],
    ["Sessions", DEFAULT_SESSION_LIMITS],
  ])("has the defaults of %s", (heading, defaults) => {
    expect(options.defaults("option", heading)).toEqual(defaults);
  });

  it("has the defaults of locks, jobs and schedules", () => {
    const { ttlMs, retryDelayMs, maxAttempts, handoverMs, catchUpMs } = checked({}, SCHEDULE_OPTIONS);
    const { maxRetryDelayMs } = jobSettings(
      "a job",
      { ...checked({}, JOB_OPTIONS), clock: systemClock },
      { name: "", outbox: undefined },
    );
    expect(["Locks", "Jobs", "Schedules"].map((heading) => options.defaults("option", heading))).toEqual([
      { ttlMs },
      { ttlMs, retryDelayMs, maxRetryDelayMs },
      { ttlMs, maxAttempts, handoverMs, catchUpMs },
    ]);
  });

  it("names every entry point", () => {
    const { exports } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as { readonly exports: object };
    const entryPoints = Object.keys(exports)
      .filter((key) => key !== "./package.json")
      .map((key) => `rxraft${key.slice(1)}`);
    expect(options.names("import")).toEqual(entryPoints.toSorted());
  });
});

describe("the page of limits", () => {
  it.each([
    ["storeHandler", "ops/http/store/routes.ts#StoreLimits", resolveStoreLimits()],
    ["opsHandler", "ops/http/limits.ts#OpsLimits", DEFAULT_OPS_LIMITS],
  ])("has exactly the limits of %s, with their defaults", (heading, type, defaults) => {
    expect(limits.names("in `limits`", heading)).toEqual(membersOf(type));
    expect(limits.defaults("in `limits`", heading)).toEqual(defaults);
  });

  it.each([
    ["claims", MAX_CLAIMS],
    ["schedules", MAX_SCHEDULES],
    ["waiting timers and wills of a reducer", TIMER_BYTES],
    ["waiting timers and wills of a database", DATABASE_TIMER_BYTES],
    ["idempotency keys", capacityOf(KEY_LIMIT.maxBytes)],
    ["clients that have dispatched", MAX_REMOTE_SESSIONS],
  ])("has the cluster's room for %s", (what, capacity) => {
    const row = defined(limits.rows("what").find((each) => each["what"]?.startsWith(what)));
    expect({ all: amountOf(row["in all"]), ofUser: amountOf(row["for one user"]) }).toEqual(capacity);
  });
});
