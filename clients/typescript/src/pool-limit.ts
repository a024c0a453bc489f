/**
 * Keeps handlers from taking the last connection of a pool.
 *
 * A handler that has a transaction may need a second connection, as for `db.select()`. If such handlers held all
 * connections, they would wait for each other for ever.
 */

import type { ConnectionPool } from "./adapter.js";
import type { Logger } from "./config.js";
import { warnOnce } from "./warnings.js";

const EXHAUSTED_MS = 10_000;
const EXHAUSTED = `transactions have held all connections of the pool for ${EXHAUSTED_MS / 1000} s. If they wait for another one, they never end: query through \`tx\`, or raise the pool's \`max\``;

/** Several databases may share a pool. */
const byPool = new WeakMap<ConnectionPool, PoolLimit>();

export class PoolLimit {
  readonly #waiting: (() => void)[] = [];
  #freeSlots: number;
  #heldConnections = 0;
  #warningTimer: NodeJS.Timeout | undefined;

  private constructor(private readonly size: number) {
    this.#freeSlots = Math.max(size - 1, 1);
  }

  /** Undefined if the size of the pool is unknown. */
  static of(pool: ConnectionPool | undefined): PoolLimit | undefined {
    const size = Number(pool?.options?.max);
    if (!pool || !size) return undefined;

    if (!byPool.has(pool)) byPool.set(pool, new PoolLimit(size));
    return byPool.get(pool);
  }

  /** Begins a handler's transaction once it has a slot, in the order of the calls. */
  async run<T>(begin: () => Promise<T>): Promise<T> {
    if (this.#freeSlots > 0) this.#freeSlots--;
    else await new Promise<void>((resolve) => this.#waiting.push(resolve));

    try {
      return await begin();
    } finally {
      const next = this.#waiting.shift();
      if (next) next();
      else this.#freeSlots++;
    }
  }

  /** Counts a connection of any transaction. The limit cannot help a pool of one, or a handler that needs three. */
  onAcquired(logger: Logger): void {
    if (++this.#heldConnections === this.size)
      this.#warningTimer = setTimeout(() => warnOnce(logger, EXHAUSTED), EXHAUSTED_MS).unref();
  }

  onReleased(): void {
    if (this.#heldConnections-- === this.size) clearTimeout(this.#warningTimer);
  }
}
