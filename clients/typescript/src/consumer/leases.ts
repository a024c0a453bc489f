/** The calls with which a consumer extends and ends its leases. */

import type { Attempt } from "../attempt.js";
import { codes, hasCode, isRefusal } from "../errors.js";
import { DROPPED_REPLY, NO_REPLY, type Failure } from "../outcome.js";
import { path } from "../paths.js";
import type { Schemas } from "../schema.js";
import { sleep } from "../timers.js";
import type { Transport } from "../transport.js";
import { unreadableHeaders } from "../unreadable.js";

/** After an outage, the hub waits only ten seconds for an extension. */
const RETRY_MS = 1000;
const FIRST_WARNING_MS = 300_000;

export interface Lease {
  readonly id: string;
  /** Rises if the consumer receives the message again while its handler runs. */
  attempt: number;
}

export class Leases {
  #pendingAcks: Lease[] = [];
  #lastAckBatch = Promise.resolve();

  constructor(
    private readonly transport: Transport,
    private readonly seconds: number,
    /** Ends the acks and nacks. */
    private readonly signal: AbortSignal,
  ) {}

  /** Extends the lease until the signal aborts. */
  async keep(lease: Lease, attempt: Attempt, signal: AbortSignal): Promise<void> {
    const { logger } = this.transport;
    const intervalMs = (this.seconds * 1000) / 3;
    let delayMs = intervalMs;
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

  /** Outlasts an outage, because the work is done. */
  async ack(lease: Lease, reply: string): Promise<void> {
    for (;;) {
      try {
        return await this.#ack(lease, reply);
      } catch (error) {
        if ((isRefusal(error) && !this.transport.awaitsRenewal(error)) || this.signal.aborted) throw error;
        this.transport.logger.warn(`cannot ack ${lease.id}; retrying: ${String(error)}`);
      }
      await sleep(RETRY_MS, this.signal);
    }
  }

  async nack({ id, attempt }: Lease, failure: Failure): Promise<void> {
    const { kind, reason, delaySeconds, snooze, unreadable } = failure;
    const target = path("messages", id, "nack");
    const body = { attempt, reject: kind === "rejected", reason, delay_seconds: delaySeconds, snooze };
    const headers = unreadableHeaders(unreadable);
    await this.transport.run("POST", target, { body, headers, signal: this.signal });
  }

  /** Returns a message whose handler has not begun. */
  async release({ id, attempt }: Lease): Promise<void> {
    await this.#post(path("messages", id, "release"), { attempt });
  }

  async #ack(lease: Lease, reply: string): Promise<void> {
    if (reply === NO_REPLY) return this.#ackInBatch(lease);

    const result =
      reply === DROPPED_REPLY ? { reply_dropped: true } : { reply: JSON.parse(reply) as unknown };
    await this.#post(path("messages", lease.id, "ack"), { attempt: lease.attempt, ...result });
  }

  /** Sends at once, or with all that finish while the previous batch is in flight. */
  async #ackInBatch(lease: Lease): Promise<void> {
    if (this.#pendingAcks.push(lease) === 1)
      this.#lastAckBatch = Promise.allSettled([this.#lastAckBatch]).then(() => this.#flushAcks());
    await this.#lastAckBatch;
  }

  async #flushAcks(): Promise<void> {
    const leases = this.#pendingAcks.splice(0);
    const ids = leases.map(({ id }) => id);
    const attempts = leases.map(({ attempt }) => attempt);

    const { results } = await this.#post<Schemas["AckBatchView"]>("/messages/ack", { ids, attempts });
    results.forEach((result, index) => {
      if ("code" in result)
        this.transport.logger.warn(`the hub refused the ack of ${ids[index]}: ${result.detail}`);
    });
  }

  #post<T>(target: string, body: object): Promise<T> {
    return this.transport.run<T>("POST", target, { body, signal: this.signal });
  }
}

function isTakenOrEnded(error: unknown): boolean {
  const status = hasCode(error, codes.messageConflict) && error.problem.message_status;
  return Boolean(status) && status !== "pending" && status !== "retrying";
}
