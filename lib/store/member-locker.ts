import { DivergedError } from "../base/errors.js";
import type { HeldLock } from "./coordination/lock.js";
import { type LockCall, Locker } from "./coordination/locker.js";
import type { EventStream } from "../events/stream.js";
import { describeBar, isBarred } from "../events/verdict.js";

/** A barred member can't renew its locks. It gives them up at once, so that no job goes on with a wrong state. */
export class MemberLocker extends Locker {
  private readonly held = new Set<HeldLock>();

  constructor(
    private readonly stream: Pick<EventStream, "fold" | "published"> | undefined,
    ...parts: ConstructorParameters<typeof Locker>
  ) {
    super(...parts);
    stream?.published.subscribe(() => this.review());
  }

  override async acquire(name: string, call: LockCall): Promise<HeldLock | null> {
    const lock = await super.acquire(name, call);
    if (lock === null || lock.signal.aborted) return lock;
    this.held.add(lock);
    lock.signal.addEventListener("abort", () => this.held.delete(lock));
    this.review();
    return lock;
  }

  private review(): void {
    const metrics = this.held.size === 0 ? undefined : this.stream?.fold.current;
    if (metrics === undefined || !isBarred(metrics)) return;
    const reason = describeBar(metrics);
    for (const lock of this.held) lock.abort(reason, new DivergedError(reason));
  }
}
