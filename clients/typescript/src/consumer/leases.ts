/** Extends the leases of running handlers. */

import type { Attempt } from "../attempt.js";
import { codes, hasCode } from "../errors.js";
import { path } from "../paths.js";
import type { Schemas } from "../schema.js";
import { sleep } from "../timers.js";
import type { Transport } from "../transport.js";

/** After an outage, the hub waits only ten seconds for an extension. */
const RETRY_MS = 1000;
const FIRST_WARNING_MS = 300_000;

export interface Lease {
  readonly id: string;
  /** Rises if the consumer receives the message again while its handler runs. */
  attempt: number;
  readonly receivedAt: number;
}

/** Most handlers end long before their first extension. So only those that a sweep finds get a timer. */
export class Leases {
  readonly #running: { lease: Lease; attempt: Attempt; keeper?: AbortController }[] = [];

  constructor(
    private readonly transport: Transport,
    private readonly seconds: number,
  ) {}

  /** The handlers that run. */
  get attempts(): Attempt[] {
    return this.#running.map(({ attempt }) => attempt);
  }

  add(lease: Lease, attempt: Attempt): void {
    this.#running.push({ lease, attempt });
  }

  remove(lease: Lease): void {
    const index = this.#running.findIndex((running) => running.lease === lease);
    this.#running.splice(index, 1)[0]?.keeper?.abort();
  }

  /** Sweeps twice between two extensions, until the signal aborts. */
  async keepAll(signal: AbortSignal): Promise<void> {
    while (await sleep((this.seconds * 1000) / 6, signal)) {
      for (const running of this.#running) {
        if (running.keeper) continue;
        running.keeper = new AbortController();
        void this.#keep(running.lease, running.attempt, running.keeper.signal);
      }
    }
  }

  async #keep(lease: Lease, attempt: Attempt, signal: AbortSignal): Promise<void> {
    const { logger } = this.transport;
    const intervalMs = (this.seconds * 1000) / 3;
    let delayMs = lease.receivedAt + intervalMs - performance.now();
    let warnAtMs = FIRST_WARNING_MS;
    let refused: number | undefined;
    let lost: number | undefined;
    let isCauseLogged = false;

    while (await sleep(delayMs, signal)) {
      if (performance.now() - attempt.startedAt > warnAtMs) {
        logger.warn(`the handler of ${lease.id} still runs after ${warnAtMs / 1000} s`);
        warnAtMs *= 2;
      }
      if (lost === lease.attempt) {
        attempt.onLeaseLost();
        continue;
      }

      const body = { attempt: lease.attempt, seconds: this.seconds };
      try {
        const { saga_cause: cause } = await this.transport.run<Schemas["LeaseView"]>(
          "POST",
          path("messages", lease.id, "extend"),
          {
            body,
            timeoutMs: 2 * intervalMs,
            signal,
          },
        );
        delayMs = intervalMs;
        if (!cause) continue;

        if (!isCauseLogged)
          logger.warn(`the saga of ${lease.id} will compensate (${cause}), and waits for its handler to end`);
        isCauseLogged = true;
        attempt.onSagaCause(cause);
      } catch (error) {
        if (signal.aborted) return;
        logger.warn(`cannot extend the lease of ${lease.id}, which may arrive again: ${String(error)}`);
        delayMs = Math.min(intervalMs, RETRY_MS);
        // Only the second refusal counts: the new lease may be on its way to this consumer.
        if (isTakenOrEnded(error)) [lost, refused] = [refused, body.attempt];
      }
    }
  }
}

function isTakenOrEnded(error: unknown): boolean {
  const status = hasCode(error, codes.messageConflict) && error.problem.message_status;
  return Boolean(status) && status !== "pending" && status !== "retrying";
}
