import { AsyncLocalStorage } from "node:async_hooks";

export const NAMES = ["ann", "bob", "cyd", "dee"];
export const NOBODY = "nobody";

interface Sighting {
  /** For whom the function has run, as its arguments tell. */
  readonly owner: string | undefined;
  readonly context: string;
}

/** A service that keeps its visitor in the async context, and notes in whose context each of its functions runs. */
export class Visitors {
  readonly #storage = new AsyncLocalStorage<string>();
  readonly sightings = new Map<string, Sighting[]>();

  get current(): string {
    return this.#storage.getStore() ?? NOBODY;
  }

  as<T>(name: string, work: () => T): T {
    return this.#storage.run(name, work);
  }

  /** Lets all visitors work at the same time. */
  each<T>(work: (name: string) => T): Promise<Awaited<T>[]> {
    return Promise.all(NAMES.map((name) => this.as(name, () => Promise.resolve(work(name)))));
  }

  note(label: string, owner?: string): void {
    const sightings = this.sightings.get(label) ?? [];
    this.sightings.set(label, sightings);
    sightings.push({ owner, context: this.current });
  }

  count(label: string): number {
    return this.sightings.get(label)?.length ?? 0;
  }

  hasRunForAll(label: string): boolean {
    return NAMES.every((name) => this.sightings.get(label)?.some(({ owner }) => owner === name));
  }

  /** Notes each call of these methods. */
  watching<T extends object>(label: string, object: T, methods: readonly (keyof T)[]): T {
    for (const name of methods) {
      const method = object[name] as (...args: unknown[]) => unknown;
      object[name] = new Proxy(method, {
        apply: (target, self, args: unknown[]) => (this.note(label), target.apply(self, args)),
      }) as never;
    }
    return object;
  }
}
