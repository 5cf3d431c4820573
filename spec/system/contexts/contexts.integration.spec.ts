/** Every function of the application that rxraft calls, and the async context in which it must run. */
import { clients, operators } from "./http-stories.js";
import { databases, jobs, plainNodes, reducers } from "./member-stories.js";
import { NOBODY, Visitors } from "./visitors.js";

const STREAMS = [
  "events",
  "metrics",
  "committed",
  "recent",
  "state",
  "connection",
  "transitions",
  "actions",
  "follow",
  "a shared pipe",
  "a job",
  "a client's state",
  "a client's follow",
  "a cluster's events",
  "a cluster's metrics",
];

/** These run for one call, request, subscription or job. */
const OWN = [
  "a transaction",
  "a query",
  "the function of db.read",
  "the function of db.live",
  "the query of a state machine",
  ...STREAMS.map((stream) => `a subscriber of ${stream}`),
  "onUnhandledError",
  "the predicate of waitFor",
  "the consumer of bufferEvents",
  "what follows proposeTo",
  "the job of whileLeader",
  "the job of whileHolding",
  "the job of onSchedule",
  "the consumer of a pipe",
  "the end of a job",
  "onError of a job",
  "a listener of a lock's signal",
  "token",
  "headers",
  "token of watchCluster",
  "authorize",
  "allow",
  "locks of a grant",
  "queries of a grant",
  "a client's query",
  "onError of a handler",
  "authorize of opsHandler",
  "onAccess",
];

/** These serve all callers. */
const SHARED = [
  "the reducer",
  "the reducer, for a timer",
  "result",
  "comparable",
  "stateCodec",
  "up of a migration",
  "timers of a migration",
  "the transaction of a timer",
  "timerMigrations",
  "a followed query",
  "a client's followed query",
  "view",
  "reporter",
  "a client's reporter",
  "apply, snapshot and reset",
  "a storage",
  "a transport",
];

/** These run for a call, and again when its entry is applied. */
const BOTH = ["commandCodec", "versionOf"];

describe("with concurrent visitors, and stores that a visitor has opened,", () => {
  const visitors = new Visitors();
  beforeAll(async () => {
    for (const story of [plainNodes, reducers, databases, jobs, clients, operators])
      await visitors.as("opener", () => story(visitors));
  });

  function strangersIn(label: string, allowed: (owner: string | undefined) => unknown[]) {
    expect(visitors.count(label)).toBeGreaterThan(0);
    return visitors.sightings.get(label)?.filter(({ owner, context }) => !allowed(owner).includes(context));
  }

  it.each(OWN)("%s runs in the context of its own visitor", (label) => {
    expect(strangersIn(label, (owner) => [owner])).toEqual([]);
  });

  it.each(SHARED)("%s runs in the context of no visitor", (label) => {
    expect(strangersIn(label, () => [NOBODY])).toEqual([]);
  });

  it.each(BOTH)("%s runs in the context of no other visitor", (label) => {
    expect(strangersIn(label, (owner) => [owner, NOBODY])).toEqual([]);
  });

  it("the table has every function that has run", () => {
    expect([...visitors.sightings.keys()].sort()).toEqual([...OWN, ...SHARED, ...BOTH].sort());
  });
});
