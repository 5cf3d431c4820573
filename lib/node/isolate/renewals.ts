import { MessageChannel, type MessagePort } from "node:worker_threads";
import { messageOf } from "../../base/errors.js";
import { realClock } from "../../base/real-clock.js";

// The application renews its secret or its certificates through a function, which the node's thread can't call.

const POLL_MS = 1_000;

/** The first value, and the port on which each later `Renewal` arrives. */
export interface Renewable<T> {
  readonly first: T;
  readonly renewals: MessagePort;
}

type Renewal<T> = { readonly value: T } | { readonly error: string };

interface Shared<T> {
  /** To be sent to the node's thread. */
  readonly renewable: Renewable<T>;
  /** Begins to send the changes. Returns a function that ends this. */
  follow(): () => void;
}

/**
 * Polls `read` in the application's thread.
 * @param plain makes a value fit to cross to another thread.
 */
export function share<T>(read: () => T, plain: (value: T) => T): Shared<T> {
  let sent: T | null = read();
  const first = plain(sent);
  const { port1, port2 } = new MessageChannel();
  let cancel = (): void => undefined;
  const poll = (): void => {
    cancel = realClock.schedule(POLL_MS, poll);
    try {
      const value = read();
      if (value !== sent) port1.postMessage({ value: plain(value) } satisfies Renewal<T>);
      sent = value;
    } catch (error) {
      sent = null;
      port1.postMessage({ error: messageOf(error) } satisfies Renewal<T>);
    }
  };
  const follow = (): (() => void) => {
    cancel = realClock.schedule(POLL_MS, poll);
    return () => cancel();
  };
  return { renewable: { first, renewals: port2 }, follow };
}

/** For the node's thread: a function that gives the newest value, or throws what the application's function threw. */
export function newest<T>({ first, renewals }: Renewable<T>): () => T {
  let latest: Renewal<T> = { value: first };
  renewals.on("message", (renewal: Renewal<T>) => (latest = renewal));
  return () => {
    if ("error" in latest) throw new Error(latest.error);
    return latest.value;
  };
}
