/**
 * For processes and pages that are not members of a cluster: its store, its locks and its events, over HTTP. This entry
 * point has no Raft node, and works in browsers.
 *
 * @module rxraft/client
 */
// eslint-disable-next-line @typescript-eslint/triple-slash-reference -- lets users' declarations name its types
/// <reference path="../../index.ts" preserve="true" />
export {
  AccessError,
  ActionRefusedError,
  CommandTooLargeError,
  ConfigError,
  EncodingError,
  JobError,
  KeyReusedError,
  LockLostError,
  OutdatedError,
  OverloadedError,
  ProposalIndeterminateError,
  RaftError,
  ResultLostError,
  StoppedError,
  StorageFullError,
  TimeoutError,
  TransportError,
} from "../../base/errors.js";
export type { Lock, LockOptions } from "../../store/coordination/lock.js";
export type { LiveValue } from "../../events/metrics.js";
export type { Connection, Dispatched, DispatchOptions, RemoteStore, Store, StoreOf } from "../../store/interface.js";
export { cronCoordinator } from "../../store/jobs/cron-coordinator.js";
export type { AsyncJobValue } from "../../store/jobs/job-result.js";
export type { Job } from "../../store/jobs/job-runner.js";
export { type HoldingSlotContext, onSchedule } from "../../store/jobs/on-schedule.js";
export { type HoldingContext, whileHolding } from "../../store/jobs/while-holding.js";
export { connect, type ConnectOptions } from "./connect.js";
export type { CallOutcome } from "../../core/application-events.js";
export type { CallTotals } from "../../events/own-metrics.js";
export type { RaftEvent } from "../../core/events.js";
export { ofType } from "../../events/operators.js";
export type { GroupedAlert } from "../../events/problems/alert-groups.js";
export { type Alert, type AlertOptions, type AlertSource, toAlerts } from "../../events/problems/alerts.js";
export type { ClusterMetrics, WatchedMember, WatchNotice } from "../watch/cluster-fold.js";
export { type ClusterWatch, watchCluster, type WatchOptions } from "../watch/watch-cluster.js";
