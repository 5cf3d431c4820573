/**
 * The times and bounds of a client. This file has only plain numbers and no import, so that bundlers inline them, which
 * keeps the page's bundle small.
 */

// Requests and streams

/** A member gets this share of an attempt's time, so that its reason for a failure arrives before the attempt ends. */
export const MEMBER_SHARE = 0.8;
/** A single URL may be that of a balancer. If a member behind it refuses a call, a round has so many requests. */
export const BALANCED_MEMBERS = 3;
/** The shortest attempt to open a session, however little time its caller has. */
export const MIN_OPENING_MS = 250;
/** For the functions `token` and `headers`. */
export const LOOKUP_MS = 5_000;
/** The time that a request without a caller allows for its credentials: for another lookup that hangs, and for its own. */
export const CREDENTIALS_MS = 2 * LOOKUP_MS;
export const CLOSE_MS = 500;
/** For a call that renews a stream, or changes its queries. */
export const UPKEEP_MS = 2_000;
/** The requests with queries, and those with reads, of one user, of whom a member takes 32 by default. A page may have only six connections. */
export const FIRST_QUERY_REQUESTS = 4;
export const FURTHER_QUERY_REQUESTS = 24;
export const FURTHER_QUERY_REQUESTS_IN_PAGE = 6;
/** The reads, queries, hellos and openings of sessions of all users that may be under way, and for how long each counts. Node.js keeps as many idle connections. */
export const PLACES_IN_LINE = 256;
export const PLACE_MS = 1_000;
/** The requests that the actions of one batch have side by side if their credentials differ. */
export const ACTION_REQUESTS = 64;
export const ACTION_REQUESTS_WITH_FEW_CONNECTIONS = 4;
/** After this time without a request, a `Batcher` may begin one more. It is the earliest second attempt at a claim. */
export const SLOW_MS = 200;
/** The same for repeated actions. It leaves a page connections for its locks while commits are slow. */
export const REPEATS_GAP_MS = 1_500;
/** When the first copy of a request leaves, when the next replaces it, and how much more time each further one gets. */
export const FIRST_HEDGE_MS = 1_200;
export const NEXT_HEDGE_MS = 400;
export const HEDGE_GROWTH = 1.25;
/** The copies that a link may send in vain: so many at once, and then one in each period. */
export const HEDGE_BUDGET_BURST = 10;
export const HEDGE_BUDGET_PERIOD_MS = 1_000;
/** After a copy has overtaken its original, the URL is taken to have a silent member for this long. */
export const SUSPICION_MS = 30_000;
/** A stream that is silent for this long has failed. */
export const SILENCE_MS = 5_000;
/** The pauses between streams that fail. An answer to any call shortens a pause. */
export const FIRST_STREAM_PAUSE_MS = 50;
export const MAX_STREAM_PAUSE_MS = 5_000;
export const STREAM_PAUSE_AFTER_ANSWER_MS = 250;
/** For how long a store bears refusals after they have ended its subscriptions once, or rests after meeting another user. It paces a `retry()`. */
export const RESUMED_PATIENCE_MS = 1_000;
/** The pauses between the probes of a stale store that follows nothing. */
export const FIRST_PROBE_PAUSE_MS = 1_000;
export const MAX_PROBE_PAUSE_MS = 5_000;

// Polling

/** If a stream brings no byte for this long before its first view is whole, a proxy may be holding it back. */
export const BUFFERED_MS = 2_000;
export const POLL_MS = 1_000;

// The renewal of a stream

export const RENEWAL_PAUSE_AFTER_MISS_MS = 500;
export const RENEWAL_PAUSE_AFTER_FAILURE_MS = 3_000;

// The state

/** How long a `dispatch` waits for its stream, which may come from another member, before it fetches the view. */
export const LATE_MS = 250;
/** How long a `read` that has shown another grant waits for the replica to follow. */
export const SWITCH_MS = 2_000;
/** A smaller value is simply downloaded again. */
export const MIN_BASELINE_BYTES = 512;
export const MAX_TAGGED_VIEWS = 4; // enough for the members behind a balancer

// Presence

/** An action that the reducer refuses takes an entry each time, so the pauses grow. */
export const FIRST_PRESENCE_PAUSE_MS = 1_000;
export const MAX_PRESENCE_PAUSE_MS = 30_000;

// Actions

export const MAX_PENDING_CALLS = 100_000;
export const MAX_PENDING_BYTES = 64 << 20;
/** Once the calls have the tokens of several users, an action whose user is not known yet holds up later ones for this long. */
export const SHARED_HOLD_MS = 250;
/** Beyond so many users, idle sessions are closed. The cluster has room for 10,000 of all clients. */
export const MAX_SESSIONS = 128;

// Batches

/** Stays below the 1 MiB that nginx and Fastify take by default, also in base64. A larger action travels alone. */
export const MAX_BATCH_BYTES = 512 << 10;
/** More than the fields of a usual call. */
export const CALL_BYTES = 1 << 10;
/** A member takes 192 KiB of queries, as decoded. Their bytes count for more, so that a full batch stays below that. */
export const QUERY_BYTES = 2 << 10;
export const QUERY_FACTOR = 8;

// HTTP

/** A call waits for the end of a rest that is this near. Its next attempt could be too late to renew a lock. */
export const AWAITED_REST_MS = 350;
/** Credentials that no member has seen yet may be those of the user whom a rate limiter has stopped, or of any other. */
export const STRANGERS_REST_MS = 1_000;
export const PAGE_POLL_MS = 500;
/** A link is taken to carry at least so many bytes in this time. */
export const SLOWEST_UPLOAD_BYTES = 8 << 10;
export const SLOWEST_UPLOAD_MS = 1_000;
/** A page's request that needs no consensus and takes this long has probably not got a connection. */
export const STUCK_MS = 2_000;
/** For how long a store polls after that. */
export const YIELD_MS = 300_000;
/** A rate limiter knows when its window ends. A maintenance page names a fixed time, however short its outage is. */
export const DEFAULT_LIMITER_REST_MS = 1_000;
export const MAX_LIMITER_REST_MS = 3_600_000;
export const MAX_OUTAGE_REST_MS = 5_000;

// Credentials

/** The memory for credentials that are recognised. Before an action, a member must name the user of all others. */
export const MAX_KNOWN_BYTES = 4 << 20;
export const KNOWN_OVERHEAD_BYTES = 256;
/** What a call that waits for another's lookup keeps for its requests: this share of its time, and at least so much. */
export const RESERVED_SHARE = 0.2;
export const RESERVED_MS = 300;
/** An action may need a lookup for its user, one for its session, and one for itself. */
export const RESERVED_LOOKUPS = 3;
/** Older credentials may have expired while their action has waited. */
export const FRESH_MS = 100;
