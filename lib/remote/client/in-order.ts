/** Lets promises settle in the order in which they were added, although some take longer, such as the tokens of actions. */
export class InOrder {
  #last: Promise<unknown> | null = null;

  /** True while a value that needs no wait would overtake another. */
  get isBusy(): boolean {
    return this.#last !== null;
  }

  add<T>(value: Promise<T>): Promise<T> {
    const own = Promise.allSettled([this.#last, value]).then(() => value);
    const last: Promise<unknown> = Promise.allSettled([own]).then(() => this.#last === last && (this.#last = null));
    this.#last = last;
    return own;
  }
}
