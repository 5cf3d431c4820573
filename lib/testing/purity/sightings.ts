import type { Comparable, StablePage } from "../../base/comparable.js";
import { type DigestCache, digestOf } from "../../base/codec/digest.js";
import { type Pattern, pathText } from "../../base/codec/path.js";
import { Sample, stablePage } from "../../node/comparison/sample.js";
import { finished, searchPath } from "../../node/comparison/search.js";
import type { LogIndex } from "../../core/entry.js";
import { Queue } from "../../core/queue.js";

const MAX_PAGES = 100_000;
/** The digests of this many states are kept, in about 15 MB. */
const MAX_SIGHTINGS = 50_000;
/** Pages are kept until their work adds up to this. A unit of work stands for at most about two bytes of new data. */
const MAX_KEPT_WORK = 32 << 20;

/** The whole state of one member after one action. */
export interface Sighting<W> {
  readonly witness: W;
  /** Only states of the same scope can be compared. */
  readonly scope: number | "any version";
  readonly digest: string;
  /** In the units of `Digest`. */
  readonly work: number;
  /** Null once they have made room for newer ones. */
  pages: readonly StablePage[] | null;
}

/** Looks at states, and remembers the first that was seen at each of the latest indexes. `W` is who has seen it. */
export class Sightings<W extends { readonly version: number }> {
  readonly #byIndex = new Map<LogIndex, Sighting<W>[]>();
  readonly #indexes = new Queue<LogIndex>();
  readonly #withPages = new Queue<Sighting<W>>();
  readonly #cache: DigestCache = new WeakMap();
  #keptWork = 0;

  constructor(private readonly ignored: readonly Pattern[]) {}

  has(index: LogIndex): boolean {
    return this.#byIndex.has(index);
  }

  /** Reads all pages at once. @throws if the state can't be compared. */
  look(witness: W, comparable: Comparable): Sighting<W> {
    const pages = [stablePage(comparable(undefined))];
    for (let from = pages[0]?.next; from !== undefined && from !== null; from = pages.at(-1)?.next)
      if (pages.push(stablePage(comparable(from))) > MAX_PAGES)
        throw new RangeError(`comparable() has returned ${MAX_PAGES} pages, and still a \`next\``);
    const digests = pages.map(({ data }) => digestOf(data, this.ignored, this.#cache));
    return {
      witness,
      scope: pages.every(({ isOfAnyVersion }) => isOfAnyVersion) ? "any version" : witness.version,
      digest: digestOf([pages[0]?.timers?.byValue, ...digests.map(({ text }) => text)]).text,
      work: digests.reduce((sum, { work }) => sum + work, 0),
      pages,
    };
  }

  /** Returns the first sighting at this index with the same scope. That is the given one, if there was none. */
  firstAt(index: LogIndex, sighting: Sighting<W>): Sighting<W> {
    const known = this.#byIndex.get(index) ?? [];
    const first = known.find(({ scope }) => scope === sighting.scope);
    if (first !== undefined) return first;
    if (known.length === 0) this.#indexes.push(index);
    this.#byIndex.set(index, [...known, sighting]);
    this.#makeRoom();
    this.#withPages.push(sighting);
    this.#keptWork += sighting.work;
    return sighting;
  }

  /** The first path at which two states differ; the root if the pages of one are gone. */
  pathBetween(one: Sighting<W>, other: Sighting<W>): string {
    for (const [at, page] of (one.pages ?? []).entries()) {
      const pair = [page, other.pages?.[at]].flatMap((each) => each ?? []);
      const samples = pair.map((each) => new Sample(() => each, undefined, this.ignored, this.#cache));
      if (new Set(samples.map((sample) => finished(sample.digest()))).size > 1) return pathIn(samples);
    }
    return pathText([]);
  }

  #makeRoom(): void {
    if (this.#indexes.length > MAX_SIGHTINGS) this.#byIndex.delete(this.#indexes.shift() ?? 0);
    while (this.#keptWork > MAX_KEPT_WORK || this.#withPages.length > MAX_SIGHTINGS) {
      const oldest = this.#withPages.shift() as Sighting<W>; // the work or the length says that there is one
      oldest.pages = null;
      this.#keptWork -= oldest.work;
    }
  }
}

function pathIn(samples: readonly Sample[]): string {
  const search = searchPath();
  for (let step = search.next(); ;) {
    if (step.done === true) return step.value;
    const request = step.value;
    step = search.next(samples.map((sample) => finished(sample.survey(request))));
  }
}
