/**
 * Plays the drawn stories of one-user.mjs with the client of one build. Prints what has happened, and what must not have.
 * Usage: node spec/releases/one-user-clients.mjs <built checkout> <page|process> <seed> <JSON of the members' ports>
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { createHash } from "node:crypto";
import { sleep } from "./common.mjs";
import { load } from "./load.mjs";
import { openGateway, Site } from "./login-gateway.mjs";

const USERS = ["ann", "bob", "cy"];
const STORIES = 16;
const STEPS = 70;

const [root, host, seed, ports] = [...process.argv.slice(2, 5), JSON.parse(process.argv[5])];
const sites = Array.from({ length: STORIES + 1 }, () => new Site());
const gateway = await openGateway(sites, ports);
if (host === "page") globalThis.location = { href: gateway };
const { connect } = load(root, "rxraft/client");
const { useLive } = load(root, "rxraft/react");
const [{ createElement }, { renderToString }] = [load(root, "react"), load(root, "react-dom/server")];

const counts = {};
const faults = [];
/** Each action, with the only user for whom it may be applied. */
const actions = new Map();
const count = (what) => (counts[what] = (counts[what] ?? 0) + 1);

/** A browser whose user changes, or a server whose function `token` finds the visitor in the async context. */
class Story {
  #draws = 0;
  #tokens = 0;
  /** The latest token of each user. */
  #tokenOf = new Map();
  #visitor = new AsyncLocalStorage();
  /** Who is logged in; null after a logout. */
  user = null;
  clients = [];
  /** The calls under way that another user than the client's has made. */
  foreignCalls = new Set();

  constructor(number) {
    this.number = number;
    this.site = sites[number];
    this.kind = ["cookie", "token", "slow token", host === "page" ? "token" : "server"][number % 4];
  }

  async play() {
    for (const user of USERS) this.#issue(user);
    await this.logIn(this.pick(USERS));
    while (this.clients.length === 0) await this.connect();
    for (let step = 0; step < STEPS; step++) {
      const name = this.pick(Object.keys(STEP).filter((each) => this.kind !== "server" || !OF_A_PAGE.includes(each)));
      count(name);
      const user = this.kind === "server" ? this.pick(USERS) : this.user;
      await this.#visitor.run(user, () => STEP[name](this, this.pick(this.clients), user));
      await sleep(this.pick([0, 0, 10, 100, 300]));
    }
    await sleep(2_500);
    await Promise.all(this.clients.map(({ store }) => store.stop()));
  }

  pick(items) {
    const digest = createHash("sha256").update(`${seed} ${this.number} ${this.#draws++}`).digest();
    return items[digest.readUInt32BE() % items.length];
  }

  /** The login stays the same meanwhile, so the client's user is known. */
  async connect() {
    const { user, kind } = this;
    const current = () => this.#tokenOf.get(kind === "server" ? (this.#visitor.getStore() ?? user) : this.user);
    const delayMs = this.pick([5, 50, 400]);
    const token = { cookie: undefined, "slow token": () => sleep(delayMs).then(current) };
    const state = this.pick([true, false]);
    const options = {
      token: kind in token ? token[kind] : current,
      state,
      requestTimeoutMs: 1_500,
      onUnhandledError() {},
    };
    const store = await connect(urlsOf(this.number), options).catch((error) => this.expect(error));
    if (store !== undefined) this.clients.push({ store, user, state, live: store.follow("mine") });
  }

  /**
   * A client can't see a cookie, or a token that has not come yet. If its own user is back before any request has shown the
   * other, nothing tells who has made a call. So such a login waits for those calls.
   */
  async logIn(user) {
    if (this.kind !== "token" || this.user === null) await Promise.all(this.foreignCalls);
    this.user = user;
    this.refresh();
  }

  logOut() {
    for (const [token, user] of this.site.sessions) if (user === this.user) this.site.sessions.delete(token);
    this.user = this.site.cookie = null;
  }

  refresh(user = this.user) {
    if (user !== null) this.site.cookie = this.#issue(user);
  }

  #issue(user) {
    const token = `token-${this.#tokens++}`;
    this.site.sessions.set(token, user);
    this.#tokenOf.set(user, token);
    return token;
  }

  /** Makes a call as `caller`, without waiting for it. Some calls bring a token of their own. */
  call(client, caller, what, send) {
    const visitor = this.pick([null, null, ...USERS.slice(1)]);
    const options = visitor === null ? {} : { token: this.#issueAside(visitor) };
    const user = visitor ?? caller;
    const done = send(options, user)
      .then((result) => this.check(what, result, user))
      .catch((error) => this.expect(error))
      .finally(() => this.foreignCalls.delete(done));
    if (visitor === null && caller !== client.user) this.foreignCalls.add(done);
  }

  #issueAside(user) {
    const token = `aside-${this.#tokens++}`;
    this.site.sessions.set(token, user);
    return token;
  }

  /** `live` must give only the data of `user`, and nothing once it is refused. */
  subscribe(what, live, user, isRefusalOfAll) {
    live.subscribe({
      next: (value) => this.check(what, value, user),
      error: (error) => {
        this.expect(error);
        const left = error.name === "AccessError" && isRefusalOfAll && this.valueOf(() => live.value);
        if (left) faults.push(`story ${this.number}: ${what} keeps its value after a refusal`);
      },
    });
  }

  valueOf(read) {
    try {
      return read();
    } catch (error) {
      return this.expect(error);
    }
  }

  check(what, value, user) {
    if (value === undefined) return;
    count(`${what} with data`);
    if (value.user !== user)
      faults.push(`story ${this.number} (${this.kind}): ${what} of ${user} has data of ${value.user}`);
  }

  expect(error) {
    if (!/^(Access|Timeout|ProposalIndeterminate|Stopped)Error$/.test(error.name)) throw error;
    count(/connect again/.test(error.message) ? "refusal of another user" : error.name);
  }
}

function act(story, client, caller) {
  story.call(client, caller, "a result", async (options, user) => {
    const id = `${host} ${seed} ${root} ${actions.size}`;
    actions.set(id, user);
    return (await client.store.dispatch(id, options)).value;
  });
}

/** A page hands its streams to whoever has connected. In a server, each visitor subscribes in a request. */
const STEP = {
  login: (story) => story.logIn(story.pick(USERS)),
  logout: (story) => story.logOut(),
  "new client": (story) => story.clients.length < 4 && story.connect(),
  "new token": (story, _client, user) => story.refresh(user),
  "new grant": (story) => (story.site.grant += 1),
  action: act,
  burst: (...step) => [1, 2, 3].forEach(() => act(...step)),
  query: (story, client, user) =>
    story.call(client, user, "a query", (options) => client.store.query("mine", null, options)),
  read: (story, client, user) => story.call(client, user, "a read", (options) => client.store.read(options)),
  follow(story, { store, live, user: owner }, user) {
    if (story.kind === "server") story.subscribe("follow", store.follow("mine"), user, false);
    else story.subscribe("follow", live, owner, true);
  },
  state: (story, { store, state, user }) => state && story.subscribe("state", store.state, user, true),
  values(story, { store, state, live, user }) {
    for (const each of state ? [store.state, live] : [live])
      story.check(
        "value",
        story.valueOf(() => each.value),
        user,
      );
  },
  hook(story, { store, state, user }) {
    const Component = () => story.check("useLive", useLive(store.state), user) ?? null;
    if (state) story.valueOf(() => renderToString(createElement(Component)));
  },
  "cut connections": (story) => story.site.cutConnections(),
  outage(story) {
    story.site.isDown = true;
    setTimeout(() => (story.site.isDown = false), story.pick([50, 400]));
  },
  "slow link": (story) => (story.site.delayMs = story.pick([0, 0, 30, 200])),
};
const OF_A_PAGE = ["login", "logout", "new client", "state", "values", "hook"];

function urlsOf(site) {
  return Object.keys(ports).map((member) => `${gateway}/${site}/${member}`);
}

async function checkAuthors() {
  sites[STORIES].sessions.set("auditor", "auditor");
  const auditor = await connect(urlsOf(STORIES), { token: "auditor", state: false, requestTimeoutMs: 60_000 });
  for (const all = [...actions]; all.length > 0;) {
    const some = all.splice(0, 50);
    const authors = await auditor.query(
      "authorsOf",
      some.map(([id]) => id),
    );
    for (const [position, [, user]] of some.entries()) {
      if (authors[position] === null) continue;
      count("applied action");
      if (authors[position] !== user) faults.push(`an action of ${user} was applied for ${authors[position]}`);
    }
  }
}

console.log("playing");
await Promise.all(Array.from({ length: STORIES }, (_, number) => new Story(number).play()));
await checkAuthors();
process.stdout.write(`${JSON.stringify({ counts, faults })}\n`, () => process.exit(0));
