/** Recovers branches, prunes records and watches the outbox table in the background. */

import type { Database } from "./database.js";
import type { Hub } from "./hub.js";
import { Pruner } from "./pruning.js";
import { warnIfNoRelay } from "./relay-check.js";
import { RECORD_TABLES } from "./tables.js";
import { untraced } from "./tracing.js";

const ROUND_MS = 60_000;
const ROUNDS_PER_PRUNE = 60;

/** Its timer does not keep the process alive. */
export class Maintenance {
  readonly #closed = new AbortController();
  readonly #timer = setInterval(() => untraced(() => this.#startRound()), ROUND_MS).unref();
  readonly #running = new Map<string, Promise<void>>();
  #rounds = 0;

  constructor(
    private readonly database: Database<unknown>,
    private readonly hub: Hub,
  ) {}

  async close(): Promise<void> {
    clearInterval(this.#timer);
    this.#closed.abort();
    await Promise.all(this.#running.values());
  }

  #startRound(): void {
    const { database, hub } = this;
    this.#start("recover branches", () => this.#recover());
    this.#start("read hub_outgoing", () =>
      database.transaction((connection) => warnIfNoRelay(database.scopeOf(connection), hub.logger)),
    );

    if (this.#rounds++ % ROUNDS_PER_PRUNE !== 0) return;
    const pruner = new Pruner(database, hub, this.#closed.signal);
    for (const table of RECORD_TABLES) this.#start(`prune ${table}`, () => pruner.prune(table));
  }

  #start(task: string, work: () => Promise<void>): void {
    if (this.#running.has(task)) return;

    const warn = (error: unknown) => {
      if (!this.#closed.signal.aborted)
        this.hub.logger.warn(`cannot ${task}; retrying later: ${String(error)}`);
    };
    const done = work()
      .catch(warn)
      .finally(() => this.#running.delete(task));
    this.#running.set(task, done);
  }

  async #recover(): Promise<void> {
    const [participant, ...others] = this.database.participants;
    if (!participant) return;
    if (others.length > 0)
      throw new Error("several participants share the database, and a branch does not name its own");

    for (const { transactionId, id } of await participant.recover(this.hub, {
      signal: this.#closed.signal,
    })) {
      this.hub.logger.warn(
        `the hub does not know the transaction ${transactionId}: settle its prepared branch ${id} by hand`,
      );
    }
  }
}
