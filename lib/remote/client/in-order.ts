/** Lets promises settle in the order in which they were added, although some take longer, such as the tokens of actions. */
export class InOrder {
  #last: Promise<unknown> | null = null;

  /** True while a value that needs no wait would overtake another. */
  get isBusy(): boolean {
    return this.#last !== null;
  }

  /** @param release lets later values pass before this one has come. */
  add<T>(value: Promise<T>, release?: Promise<unknown>): Promise<T> {
    const own = Promise.allSettled([this.#last, value]).then(() => value);
    const passed = release ? Promise.race([own, release]) : own;
    const last: Promise<unknown> = Promise.allSettled([this.#last, passed]).then(
      () => this.#last === last && (this.#last = null),
    );
    this.#last = last;
    return own;
  }
}
