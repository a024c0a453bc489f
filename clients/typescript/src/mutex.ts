/** Runs functions one at a time, in the order of their calls. */
export class Mutex {
  #last = Promise.resolve();
  #users = 0;

  get isLocked(): boolean {
    return this.#users > 0;
  }

  async run<T>(work: () => T | Promise<T>): Promise<T> {
    const previous = this.#last;
    const { promise, resolve: release } = Promise.withResolvers<void>();
    this.#last = promise;
    this.#users++;

    try {
      await previous;
      return await work();
    } finally {
      this.#users--;
      release();
    }
  }
}
