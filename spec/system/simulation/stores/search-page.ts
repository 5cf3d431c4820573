import { BehaviorSubject, switchMap, tap } from "rxjs";
import { AccessError, TimeoutError } from "../../../../lib/base/errors.js";
import { pause } from "../../../../lib/base/waits.js";
import { openRemoteStore, type RemoteSettings } from "../../../../lib/remote/client/remote-store.js";
import type { Link } from "../../../../lib/remote/member/protocol.js";
import { type Rights, rightsOf } from "../../../../lib/remote/member/rights.js";
import type { RemoteStore } from "../../../../lib/store/interface.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import type { Dice } from "../../../../lib/testing/simulation/plan.js";
import { type Counted, type Lists, type User, viewOf } from "./lists.js";
import type { Stores } from "./stores.js";

interface Found {
  readonly user: User;
  readonly list: Counted;
  readonly text?: number;
}

/** Never changes, so a page must download it only once. */
const CATALOGUE = Array.from({ length: 1_000 }, (_, i) => `item ${i}`).join();

export const QUERIES = {
  view: ({ state, user }: { state: Lists; user: User | "" }, tag: number) => ({ tag, view: viewOf(state, user) }),
  search: ({ state, user }: { state: Lists; user: User }, text: number): Found => ({
    user,
    list: viewOf(state, user),
    text,
  }),
};

/** A store that follows its view and an ever changing query, while the page's login changes. It loads anew if it is shut out. */
export class SearchPage {
  user: User = "ann";
  #store: RemoteStore<Found, never> | null = null;
  #found: Found | null = null;
  readonly #text = new BehaviorSubject(0);
  /** True if a member's frame or answer has arrived since the store was last stale. */
  #hasNews = false;

  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly stores: Stores,
    private readonly settings: RemoteSettings & { readonly name: string },
    private readonly dice: Dice,
  ) {}

  get rights(): Rights {
    const { user } = this;
    const view = (state: Lists): object => ({ catalogue: CATALOGUE, user, list: viewOf(state, user) });
    return rightsOf({ user, view, queries: ["search"] });
  }

  /** Says why the page does not show the newest state of its user; null if it does. */
  get backlog(): string | null {
    const { name } = this.settings;
    if (this.#store?.connection.value !== "live") return `${name} is not live`;
    if (this.#found?.text !== this.#text.value) return `${name} has no answer to its query`;
    const { count } = viewOf(this.stores.states.state, this.user);
    const isCurrent = ({ user, list }: Found): boolean => user === this.user && list.count >= count;
    return [this.#found, this.#store.state.value].every(isCurrent) ? null : `${name} shows an old state or user`;
  }

  /** Resolves once the page is stopped. */
  async run(linksOf: () => readonly Link[]): Promise<void> {
    this.#typeLater();
    for (;;) {
      try {
        const store = await openRemoteStore<Found, never>(
          linksOf().map((link) => this.#watched(link)),
          this.settings,
        );
        this.#store = store;
        return await this.#show(store);
      } catch (error) {
        if (!(error instanceof TimeoutError || error instanceof AccessError)) throw error;
        await this.stop();
        await pause(500, this.settings.clock);
      }
    }
  }

  async stop(): Promise<void> {
    const store = this.#store;
    this.#store = this.#found = null;
    await store?.stop();
  }

  #show(store: RemoteStore<Found, never>): Promise<void> {
    const { cluster, stores } = this;
    const { name } = this.settings;
    const check = (found: Found): void => {
      const view = store.state.value;
      stores.states.isCommitted(name, found.user, found.list, null);
      must(
        found.user === view.user && found.list.count === view.list.count,
        "a view and its answers are of one user and one moment",
        () =>
          `${name} has an answer of ${found.user} at ${found.list.count}, and the view of ${view.user} at ${view.list.count}`,
      );
      this.#found = found;
      cluster.count("checked", "answer of a followed query");
    };
    store.connection.subscribe((connection) => {
      if (connection === "stale") this.#hasNews = false;
      else
        cluster.guard(() =>
          must(this.#hasNews, "`live` follows from what has arrived", () => `${name} has got nothing`),
        );
    });
    return new Promise((complete, error) => {
      store.state.subscribe({ complete, error });
      this.#text
        .pipe(switchMap((text) => store.follow("search", text)))
        .subscribe({ next: (found) => cluster.guard(() => check(found as Found)), error });
    });
  }

  #watched(link: Link): Link {
    const arrivals = (): ((bytes: unknown) => void) => {
      const maxBytes = this.#store === null ? Infinity : CATALOGUE.length / 2;
      return (bytes) => {
        const length = ArrayBuffer.isView(bytes) ? bytes.byteLength : 0;
        this.#hasNews = true;
        this.cluster.guard(() =>
          must(
            length < maxBytes,
            "what has not changed is not downloaded again",
            () => `${this.settings.name} gets ${length} bytes`,
          ),
        );
      };
    };
    return {
      name: link.name,
      frames: (following) => link.frames(following).pipe(tap<Uint8Array | null>(arrivals())),
      async call(call, signal) {
        const noteArrival = arrivals();
        const answer = await link.call(call, signal);
        if ("value" in answer) noteArrival(answer.value);
        return answer;
      },
    };
  }

  #typeLater(): void {
    this.settings.clock.schedule(this.dice.between([0, this.dice.pick([50, 3000])]), () => {
      if (this.cluster.faults.isOver) return;
      this.#text.next(this.#text.value + 1);
      this.#typeLater();
    });
  }
}
