import type { AsyncLocalStorage } from "node:async_hooks";
import { AccessError, ProposalIndeterminateError, TimeoutError } from "../../../../lib/base/errors.js";
import { pause } from "../../../../lib/base/waits.js";
import { identifier } from "../../../../lib/remote/client/credentials.js";
import { openRemoteStore, type RemoteSettings } from "../../../../lib/remote/client/remote-store.js";
import type { Identity, Link } from "../../../../lib/remote/member/protocol.js";
import { type Rights, rightsOf } from "../../../../lib/remote/member/rights.js";
import { isLoginChanged } from "../../../../lib/remote/member/wire-errors.js";
import type { RemoteStore } from "../../../../lib/store/interface.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import { isRefusal } from "../../../../lib/testing/simulation/clients.js";
import type { TaggedCommand } from "../../../../lib/testing/simulation/machines.js";
import type { Dice } from "../../../../lib/testing/simulation/plan.js";
import { PROXY_REFUSAL } from "./link.js";
import { type Counts, type ListAction, nextAction, type User, USERS } from "./lists.js";
import type { QUERIES } from "./search-page.js";
import type { Stores } from "./stores.js";

type SharedStore = RemoteStore<string, TaggedCommand, Counts, typeof QUERIES>;

const OWN_USER: User = "ann";

/**
 * Its visitors share one store. Some calls bring a new token of their own, for any user. For the others, the function
 * `token` finds the visitor in the async context, and often refreshes the token. Only the store's own user is served so.
 */
export class WebServer {
  isRunning = true;
  #refreshes = 0;

  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly stores: Stores,
    private readonly visitor: AsyncLocalStorage<User>,
    private readonly settings: RemoteSettings & { readonly name: string },
    private readonly dice: Dice,
  ) {}

  /** Actions and the names of locks say who has called, so the member can compare that with the token. */
  rightsOf(identity?: Identity): Rights {
    const user = /^Bearer (\w+)/.exec(identity?.headers["Authorization"] ?? "")?.[1] ?? "";
    return rightsOf({
      user,
      view: () => user,
      queries: ["search"],
      allow: ({ command }: TaggedCommand) => this.#check("action", (command as ListAction).user, user),
      locks: (name: string) => this.#check("claim", name, user),
    });
  }

  /** Serves visitors until the faults are over. */
  async run(links: readonly Link[]): Promise<void> {
    const { cluster, dice, settings, visitor } = this;
    const token = (): string => `${visitor.getStore() ?? OWN_USER}-${(this.#refreshes += Number(dice.chance(0.1)))}`;
    const identify = identifier({ token });
    let store: SharedStore | null = null;
    while (!cluster.faults.isOver) {
      store ??= await openRemoteStore<string, TaggedCommand, Counts, typeof QUERIES>(links, {
        ...settings,
        identify,
      }).catch((error: unknown) => {
        if (error instanceof TimeoutError) return null;
        throw error;
      });
      const [shared, users] = [store, Array.from({ length: dice.whole(2, 6) }, () => dice.pick(USERS))];
      if (shared !== null) await Promise.all(users.map((user) => visitor.run(user, () => this.#visit(shared, user))));
      await pause(dice.between([0, 2 * this.stores.gapMs]), settings.clock);
    }
    await store?.stop();
    this.isRunning = false;
  }

  async #visit(store: SharedStore, visitor: User): Promise<void> {
    const kind = this.dice.pick(["query", "query", "read", "action", "action", "burst", "claim"] as const);
    const hasToken = kind === "burst" || (kind !== "claim" && this.dice.chance(0.3));
    const user = hasToken ? this.dice.pick(USERS) : visitor;
    const options = (): { token?: string } => (hasToken ? { token: `${user}-${(this.#refreshes += 1)}` } : {});
    try {
      if (kind === "query") this.#check(kind, user, (await store.query("search", 0, options())).user);
      else if (kind === "read") this.#check(kind, user, await store.read(options()));
      else if (kind === "action") await this.#dispatch(store, user, options());
      else if (kind === "burst")
        await Promise.all([1, 2, 3].map(() => this.#dispatch(store, user, options()).catch(throwUnlessExpected)));
      else await (await store.tryLock(user, { ttlMs: 1000 }))?.release();
      if (!hasToken) this.#check(kind, user, OWN_USER);
    } catch (error) {
      if (hasToken || user === OWN_USER || !isLoginChanged(error)) throwUnlessExpected(error);
    }
  }

  async #dispatch(store: SharedStore, user: User, options: { token?: string }): Promise<void> {
    const { states } = this.stores;
    const { name } = this.settings;
    const action = states.newAction(name, { ...nextAction(this.dice, user), type: "put" }, user, undefined);
    const call = { lock: null };
    action.calls.add(call);
    const { index, value } = await store.dispatch(action.tagged, options).catch((error: unknown) => {
      if (!(error instanceof ProposalIndeterminateError)) states.refused(action, call);
      throw error;
    });
    states.resolved(name, action, index, value);
  }

  #check(kind: string, caller: string, user: string): true {
    const problem = (): string => `${this.settings.name} sends the ${kind} of ${caller} as that of ${user}`;
    this.cluster.guard(() => must(caller === user, "a call has its caller's credentials", problem));
    this.cluster.count("checked", "call of a shared client");
    return true;
  }
}

function throwUnlessExpected(error: unknown): void {
  const isOfProxy = error instanceof AccessError && error.message === PROXY_REFUSAL;
  if (!(isOfProxy || error instanceof ProposalIndeterminateError || isRefusal(error))) throw error;
}
