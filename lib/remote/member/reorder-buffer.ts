import { pause } from "../../base/waits.js";
import type { CoordinationService } from "../../store/coordination/coordination-service.js";
import { type DispatchRequest, type PipelinedRequest, REORDER_MS } from "./protocol.js";

/** Beyond these, a client sends its actions one by one. The admission of requests limits the bytes of held actions. */
const MAX_HELD = 2_048;
/** A key has less than 200 bytes. */
const MAX_BEGUN = 4_096;
const POLL_MS = 2;

interface Held {
  readonly call: PipelinedRequest;
  readonly deadline: number;
  resolve(mayBegin: boolean): void;
}

/**
 * Restores the order of actions that a client has sent side by side. An action may begin once the previous one has begun
 * on this member. If a balancer has led that to another member, this one learns of it by applying it.
 */
export class ReorderBuffer {
  /** By the key of the action for which each waits. */
  private readonly held = new Map<string, Held>();
  /** The keys of the actions whose successor has not come yet, the oldest first. */
  private readonly begun = new Set<string>();
  private isPolling = false;

  constructor(private readonly service: Pick<CoordinationService, "clock" | "results" | "lifetime">) {}

  /** Resolves with false if the previous action has not come in time. */
  async mayBegin(call: PipelinedRequest): Promise<boolean> {
    const key = keyOf(call.secret, call.after, call.ticket - 1);
    if (this.begun.delete(key) || this.isPreviousApplied(call)) return true;
    if (this.held.size >= MAX_HELD) return false;
    this.release(key, false); // this is a copy, whose client may have given up on the original
    return new Promise((resolve) => {
      this.held.set(key, { call, deadline: this.service.clock.now() + REORDER_MS, resolve });
      if (!this.isPolling) void this.poll();
    });
  }

  /** Lets the next action begin, in a later microtask. */
  noteBegun({ secret, sequence, ticket }: DispatchRequest): void {
    if (ticket === undefined) return;
    const key = keyOf(secret, sequence, ticket);
    if (!this.release(key, true)) this.begun.add(key);
    if (this.begun.size > MAX_BEGUN) this.begun.delete(this.begun.values().next().value as string);
  }

  private async poll(): Promise<void> {
    const { clock, lifetime } = this.service;
    this.isPolling = true;
    while (this.held.size > 0) {
      await pause(POLL_MS, clock);
      const now = clock.now();
      for (const [key, { call, deadline }] of this.held)
        if (lifetime.closed || now >= deadline) this.release(key, false);
        else if (this.isPreviousApplied(call)) this.release(key, true);
    }
    this.isPolling = false;
  }

  private isPreviousApplied({ session, secret, after }: PipelinedRequest): boolean {
    return this.service.results?.ofCommand(session, secret, after) !== undefined;
  }

  private release(key: string, mayBegin: boolean): boolean {
    this.held.get(key)?.resolve(mayBegin);
    return this.held.delete(key);
  }
}

function keyOf(secret: string, sequence: number, ticket: number): string {
  return `${secret} ${sequence} ${ticket}`;
}
