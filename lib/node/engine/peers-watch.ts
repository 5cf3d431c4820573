import { withoutContext } from "../../base/async-context.js";
import { messageOf } from "../../base/errors.js";
import type { RecoveredState } from "../../base/ports.js";
import { type Configuration, isMember } from "../../core/configuration.js";
import type { NodeId } from "../../core/entry.js";
import { CLUSTER_PROBLEMS } from "../../events/problems/cluster-rules.js";
import type { Finding } from "../../events/problems/rule.js";
import { describeProblem } from "../../events/problems/rules.js";
import { NO_QUERY, PendingRead } from "./calls/reads.js";
import type { NodeContext } from "./context.js";
import { type Addresses, addressesOf, baselineAfter, baselineFromLog, pendingEdits } from "./peer-edits.js";
import { ProblemList } from "./problem-list.js";

const CODE = "peersDiffer";

/** Reports the pending edits of the option `peers`, and stores their baseline (`peer-edits.ts`). */
export class PeersWatch {
  private baseline: Addresses;
  /** True if neither the storage nor the log says what `peers` was before this start. */
  private readonly isGuess: boolean;
  private judged: Configuration | null = null;
  private state: "unconfirmed" | "confirming" | "confirmed" | "closed" = "unconfirmed";
  private cancelTimer = (): void => undefined;
  private readonly problems: ProblemList;

  constructor(
    private readonly node: Pick<NodeContext, "core" | "clock" | "storage" | "loop">,
    private readonly calls: { read(read: PendingRead): void },
    private readonly peers: Configuration,
    private saved: Addresses | null,
    stored: RecoveredState,
  ) {
    this.problems = new ProblemList(node, CODE);
    const known = saved ?? baselineFromLog(stored, peers, node.core);
    this.baseline = known ?? addressesOf(peers);
    this.isGuess = known === null && stored.lastLog.index > 0 && node.storage.peersSlot !== undefined;
  }

  /** Call it after each turn. */
  settle(): void {
    const { core } = this.node;
    const members = core.configuration;
    if (members === this.judged || members !== core.committedMembership.configuration) return;
    this.judged = members;
    withoutContext(() => this.judge(members));
  }

  /** An empty node waits to found a cluster with this one. A removed member would have data, so it was added to `peers`. */
  noteFounder(id: NodeId): void {
    if (!this.isGuess || !this.baseline.has(id) || isMember(this.node.core.configuration, id)) return;
    this.baseline = new Map([...this.baseline].filter(([each]) => each !== id));
    this.judged = null;
  }

  close(): void {
    this.state = "closed";
    this.cancelTimer();
  }

  private judge(members: Configuration): void {
    const { id } = this.node.core;
    if (!isMember(members, id)) return this.report([]);
    this.baseline = baselineAfter(this.baseline, this.peers, members);
    this.save();
    const edits = pendingEdits(this.baseline, this.peers, members, id);
    if (this.state === "confirmed") this.report(edits);
    else if (this.state === "unconfirmed" && edits.length > 0) this.confirm();
  }

  private save(): void {
    const { baseline, saved } = this;
    const { core, loop, storage } = this.node;
    if (saved?.size === baseline.size && [...baseline].every(([id, address]) => saved.get(id) === address)) return;
    this.saved = baseline;
    storage.peersSlot?.savePeers(baseline).catch((error: unknown) => {
      this.saved = null;
      const message = `this node can't record its \`peers\`, so it may miss an edit of them: ${messageOf(error)}`;
      if (this.state !== "closed") loop.report({ type: "PeersIgnored", term: core.term, message });
    });
  }

  /** An operator may have applied the edits while this node was down. After a linearizable read, it knows that. */
  private confirm(): void {
    const { clock } = this.node;
    const { afterMs } = CLUSTER_PROBLEMS[CODE];
    const judgeAgain = (state: "confirmed" | "unconfirmed") => (): void => {
      if (this.state === "closed") return;
      this.state = state;
      this.judged = null;
      this.settle();
    };
    this.state = "confirming";
    this.cancelTimer = clock.schedule(afterMs, () => {
      const read = new PendingRead(NO_QUERY, "linearizable", clock.now(), afterMs);
      read.promise.then(judgeAgain("confirmed"), judgeAgain("unconfirmed")); // other problems say why reads fail
      this.calls.read(read);
    });
  }

  private report(edits: readonly Finding[]): void {
    const { core, loop } = this.node;
    const { warning } = CLUSTER_PROBLEMS[CODE];
    for (const message of this.problems.replace(edits).map(describeProblem))
      loop.report({ type: "WarningRaised", term: core.term, code: warning, message });
  }
}
