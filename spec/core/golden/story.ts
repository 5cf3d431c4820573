import type { LogIndex, NodeId } from "../../../lib/core/entry.js";
import type { MembershipChange } from "../../../lib/core/membership.js";
import {
  type ClusterOptions,
  CoreCluster,
  type Envelope,
  HEARTBEAT_MS,
  type MessageFilter,
} from "../../support/core-cluster.js";
import { elect } from "../../support/core-membership.js";
import type { Shown } from "./event-text.js";
import { messageText } from "./message-text.js";
import { pictureOf } from "./picture.js";
import { type Block, blockOf, isHeartbeat, mergePeers } from "./turn-text.js";

export type StoryOptions = ClusterOptions & Shown;

/** A cluster that writes a transcript of its turns. */
export class Story extends CoreCluster {
  readonly lines: string[] = [];
  readonly #shown: Shown;
  #isSilent = false;

  constructor(options: StoryOptions) {
    super(options);
    this.#shown = options;
    this.onTurn = (id, inputs, output) => this.#write(blockOf(id, inputs, output, this.#shown));
  }

  /** Makes a node the leader. The transcript leaves this out. */
  ledBy(id: NodeId): void {
    this.silently(() => elect(this, id));
  }

  /** Runs the cluster until `id` is the follower whose election timer expires first. The transcript leaves this out. */
  firstToTimeOut(id: NodeId): void {
    const others = [...this.nodes.keys()].filter((other) => other !== id && other !== this.leader);
    const isNext = (): boolean => others.every((other) => this.node(id).core.wakeAt < this.node(other).core.wakeAt);
    this.silently(() => {
      for (let tries = 0; tries < 100 && !isNext(); tries += 1) {
        this.runFor(HEARTBEAT_MS);
      }
    });
    if (!isNext()) throw new Error(`the election timer of ${id} never expires first`);
  }

  /** Runs `act`. The transcript shows only `sentence`. */
  silently(act: () => void, sentence?: string): void {
    if (sentence !== undefined) this.#note(`… ${sentence}`);
    const before = this.#isSilent;
    this.#isSilent = true;
    act();
    this.#isSilent = before;
  }

  /** Adds a comment for the reader. */
  say(text: string): void {
    this.#note(`# ${text}`);
  }

  picture(): void {
    this.#note("", ...pictureOf(this), "");
  }

  /** Lets time pass without a turn. */
  wait(ms: number): void {
    this.now += ms;
    this.#note(`~ ${ms} ms pass`);
  }

  /**
   * Moves the clock to the next timer of `id`. Until then, a leader exchanges heartbeats with all nodes except `id`.
   */
  override timeout(id: NodeId): void {
    for (const [other, { core }] of this.nodes) {
      while (other !== id && core.isLeader && core.wakeAt < this.node(id).core.wakeAt) {
        super.timeout(other);
        this.#lost(this.take({ from: other, to: id, type: "heartbeat" }));
        this.deliver({ from: other, type: "heartbeat" });
        this.deliver({ to: other, type: "heartbeatReply" });
      }
    }
    super.timeout(id);
  }

  override runFor(ms: number): void {
    this.#note(`~ the cluster runs for ${ms} ms`);
    super.runFor(ms);
  }

  /** Finishes all messages and writes. The transcript shows only `sentence`, which says what has happened. */
  rest(sentence: string): void {
    this.silently(() => this.settle(), sentence);
  }

  /** Cuts all connections between the group and the other nodes. */
  cut(...group: NodeId[]): void {
    this.isCut = (from, to) => group.includes(from) !== group.includes(to);
    this.#note(`✂ ${group.join(" ")} cut off from the others`);
  }

  heal(): void {
    this.isCut = () => false;
    this.#note("✂ healed");
  }

  /** Loses the selected messages in flight. */
  lose(which: MessageFilter = {}): void {
    this.#lost(this.take(which));
  }

  override deliver(which: MessageFilter = {}): number {
    const due = this.take(which);
    const isLost = ({ from, to, message }: Envelope): boolean => this.isCut(from, to, message.type);
    this.#lost(due.filter(isLost));
    for (const { from, to, message } of due.filter((envelope) => !isLost(envelope))) {
      if (this.nodes.has(to)) this.inject(from, to, message);
    }
    return due.length;
  }

  override restart(id: NodeId): void {
    this.#note(`✗ ${id} crashes`);
    this.lose({ to: id });
    super.restart(id);
  }

  read(id: NodeId, number: number, lease = false): void {
    this.step(id, { type: "read", id: number, lease });
  }

  change(id: NodeId, number: number, change: MembershipChange, expected: LogIndex | null = null): void {
    this.step(id, { type: "changeMembership", id: number, change, expected });
  }

  /** Begins a change without first asking which servers are up. */
  forceChange(id: NodeId, number: number, change: MembershipChange): void {
    this.step(id, { type: "changeMembership", id: number, change, expected: null, force: true });
  }

  transfer(id: NodeId, to: NodeId | null, timeoutMs = 100): void {
    this.step(id, { type: "transfer", id: 1, to, timeoutMs });
  }

  #write({ head, lines, noise }: Block): void {
    if (noise === "applied") return;
    if (noise === "heartbeats") this.#noteHeartbeats();
    else this.#note(head, ...lines.map((line) => `    ${line}`));
  }

  #lost(envelopes: readonly Envelope[]): void {
    const shown = envelopes.filter(({ message }) => this.#shown.showRounds === true || !isHeartbeat(message));
    if (shown.length < envelopes.length) this.#noteHeartbeats();
    this.#note(
      ...mergePeers(shown.map(({ from, to, message }) => [to, `✗ lost: ${from} → %: ${messageText(message)}`])),
    );
  }

  /** Any number of consecutive heartbeats and replies without an effect are a single line. */
  #noteHeartbeats(): void {
    if (this.lines[this.lines.length - 1] !== "(heartbeats)") this.#note("(heartbeats)");
  }

  #note(...lines: string[]): void {
    if (!this.#isSilent) this.lines.push(...lines);
  }
}
