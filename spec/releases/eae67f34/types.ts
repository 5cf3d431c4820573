// TypeScript written against release eae67f34. It is compiled, not run.
// program: the alerting program
import { filter, map, type Observable, of, type OperatorFunction } from "rxjs";
import * as raft from "rxraft";
import { type Alert, type AlertOptions, type AlertSource, toAlerts, watchCluster } from "rxraft/client";
const watch = watchCluster(["http://a:8101"], { token: process.env["RXRAFT_TOKEN"] });
export const pages: Observable<string> = watch.metrics.pipe(toAlerts(), map(({ status, problem: { code, subject, severity, message, nextStep } }) => `${status}: ${code} (${subject}), ${severity}. ${message} ${nextStep}`));
export function verbOf({ status }: Alert): string {
  switch (status) {
    case "firing": return "trigger";
    case "resolved": return "resolve";
  }
}
// program: a member alerts on its own list, with options that it passes on
const node = { id: "a", peers: "a=h:1", dataDir: "d" };
const store = await raft.openReplicated({ node, reducer: (total: number, by: number) => total + by, initial: 0 });
const options: AlertOptions = { fireAfterMs: 5000, resolveAfterMs: undefined };
export const alerts: Observable<raft.Alert> = store.metrics.pipe(raft.toAlerts(options));
export const critical = (given?: raft.AlertOptions): OperatorFunction<raft.AlertSource, raft.Alert> => (source) => source.pipe(raft.toAlerts(given), filter(({ problem }) => problem.severity === "critical"));
export const wrapped = (...args: Parameters<typeof toAlerts>): ReturnType<typeof toAlerts> => toAlerts(...args);
// program: a test builds its own sources and alerts
const problem: raft.Problem = { code: "callsFailing", subject: "a", severity: "warning", message: "", nextStep: "", sinceTime: 0 };
export const codes: raft.Problem["code"][] = ["callsFailing", "callStalled", "clusterUnavailable"];
export const sources: AlertSource[] = [{}, { problems: [problem], runningState: "running" }, { members: { a: { connection: "live" } } }];
export const doubles: Alert[] = [{ status: "firing", problem }, { status: "resolved", problem }];
export const ofDoubles: Observable<Alert> = of(...sources).pipe(toAlerts({}));
// program: a state machine writes its snapshot with a generator
const rows: string[] = [];
export const stateMachine: raft.StateMachine<string, number> = {
  apply: async (batch) => batch.map(({ command }) => rows.push(command)),
  async *snapshot() { for (const row of [...rows]) yield Buffer.from(`${row}\n`); },
  restore: async () => undefined,
  reset: () => undefined,
};
