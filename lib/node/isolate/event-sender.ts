import type { RaftEventBody } from "../../core/events.js";
import type { BodyOf } from "../../events/metrics-rules.js";
import type { Turn } from "../../events/stream.js";
import type { SharedCells } from "./shared-cells.js";

/** About what an event takes in the application's thread while it waits for slow listeners. */
const EVENT_BYTES = 128;
/** Unheard events are merged once they take this share of `holdBytes`. */
const MERGE_SHARE = 1 / 128;

/**
 * Posts the node's turns to the application's thread, and knows how far that thread is behind.
 *
 * A blocked application that listens to no events must not build up a backlog of them. So once it is behind, turns of
 * plain replication are merged, as if the node had taken one long turn. The result is still a gapless series of facts,
 * because each of these kinds of event can cover many entries. A listener can therefore join at any moment.
 */
export class EventSender {
  #posted = 0;
  #merged: MergedTurns | null = null;

  constructor(
    private readonly sharedCells: SharedCells,
    private readonly holdBytes: number,
    private readonly post: (turn: Turn) => void,
  ) {}

  /** The memory of the events that the application's thread has not handled yet. */
  get backlogBytes(): number {
    return EVENT_BYTES * ((this.#posted - this.sharedCells.handledEvents) | 0);
  }

  /** Takes every turn, even one without events. */
  send(turn: Turn): void {
    const isUnwanted = this.backlogBytes >= MERGE_SHARE * this.holdBytes && !this.sharedCells.isHeard;
    if (isUnwanted && turn.events.every(isMergeable)) {
      this.sharedCells.postedEvents = (this.#posted + 1) | 0; // merged turns are under way, too
      return (this.#merged ??= new MergedTurns()).add(turn);
    }
    this.flush();
    this.#post(turn);
  }

  /** Posts the merged turns. Call it before you post another message, so that it does not overtake them. */
  flush(): void {
    const merged = this.#merged;
    this.#merged = null;
    merged?.turns().forEach((turn) => this.#post(turn));
  }

  #post(turn: Turn): void {
    if (turn.events.length === 0) return;
    if (this.backlogBytes === 0) this.sharedCells.backlogSince = turn.at;
    this.sharedCells.postedEvents = this.#posted = (this.#posted + turn.events.length) | 0;
    this.post(turn);
  }
}

/** The events that go on without the application, in the order that they have in a turn. */
const MERGEABLE = [
  "LatestLog",
  "EntriesPersisted",
  "ReplicationProgressed",
  "PeerContacted",
  "QuorumAcknowledged",
  "CommitAdvanced",
] as const;
type Mergeable = BodyOf<(typeof MERGEABLE)[number]>;

function isMergeable(event: RaftEventBody): event is Mergeable {
  return (MERGEABLE as readonly string[]).includes(event.type);
}

/** Keeps one event of each kind, or of each kind and peer. Term and role are the same in all: a change is not merged. */
class MergedTurns {
  readonly #events = new Map<string, { readonly event: Mergeable; readonly turn: Turn }>();
  #last: Turn = { events: [], at: 0, wallTime: 0 };

  add(turn: Turn): void {
    for (const event of turn.events.filter(isMergeable)) {
      const key = "peer" in event ? `${event.type} ${event.peer}` : event.type;
      this.#events.set(key, { event: merge(this.#events.get(key)?.event, event), turn });
      this.#last = turn;
    }
  }

  /** Each `PeerContacted` gets a turn of its own, because its time is its message. */
  turns(): Turn[] {
    const all = [...this.#events.values()];
    const contacts = all.filter(({ event }) => event.type === "PeerContacted").sort((a, b) => a.turn.at - b.turn.at);
    const others = all.map(({ event }) => event).filter(({ type }) => type !== "PeerContacted");
    return [
      ...contacts.map(({ event, turn }) => ({ ...turn, events: [event] })),
      { ...this.#last, events: others.sort((a, b) => MERGEABLE.indexOf(a.type) - MERGEABLE.indexOf(b.type)) },
    ];
  }
}

function merge(older: Mergeable | undefined, newer: Mergeable): Mergeable {
  if (older?.type === "LatestLog" && newer.type === older.type) {
    const checksum = (older.checksum + newer.checksum) % 2 ** 30;
    return {
      ...newer,
      first: older.first,
      count: older.count + newer.count,
      bytes: older.bytes + newer.bytes,
      checksum,
    };
  }
  if (older?.type === "EntriesPersisted" && newer.type === older.type)
    return { ...newer, ioMs: Math.max(older.ioMs, newer.ioMs) };
  if (older?.type === "CommitAdvanced" && newer.type === older.type) return { ...newer, from: older.from };
  return newer;
}
