/** Pulls messages, keeps their leases while their handlers run, and reports the results. */

import { setMaxListeners } from "node:events";

import { inRange, refuseUnknown } from "./config.js";
import { codes, HubError } from "./errors.js";
import type { Handlers } from "./handlers.js";
import {
  failureReason,
  fromEnvelope,
  NO_REPLY,
  Reject,
  Retry,
  type Envelope,
  type Message,
} from "./message.js";
import type { Schemas } from "./schema.js";
import { aborted, DAY_MS, settledWithin, sleep } from "./timers.js";
import { path, type Transport } from "./transport.js";

export interface ConsumeOptions {
  /** How many handlers run at a time, up to 1,000; default 10. */
  concurrency?: number;
  /** How soon the messages of a dead consumer arrive again, up to 300; default 30. */
  leaseSeconds?: number;
  /** How long a shutdown waits for running handlers before it returns their messages; default 20,000. */
  shutdownTimeoutMs?: number;
  /** Starts the shutdown; default: SIGTERM or Ctrl-C. */
  signal?: AbortSignal;
}

/** Short, because a shutdown waits for the last poll: aborting it could drop messages that are leased already. */
const POLL_MS = 2000;
/** After an outage, the hub waits only ten seconds for an extension. */
const EXTEND_RETRY_MS = 1000;
/** Time for the last acks and nacks after the shutdown timeout. */
const REPORT_MS = 5000;
const MAX_RECEIVE = 100;
/** As many ids as one batch of acks takes. */
const MAX_CONCURRENCY = 1000;
const MAX_REPLY_BYTES = 64 << 10;
const MAX_REASON_CHARS = 1024;
const MAX_DELAY_SECONDS = 43_200;

export class Consumer {
  readonly #concurrency: number;
  readonly #leaseSeconds: number;
  readonly #shutdownTimeoutMs: number;
  readonly #signal: AbortSignal | undefined;
  readonly #polling = new AbortController();
  readonly #reporting = new AbortController();
  /** The work on each message, and what aborts its handler. */
  readonly #jobs = new Map<Promise<void>, AbortController>();
  #isStopping = false;
  #wakePoller = () => {};
  #pendingAcks: Message[] = [];
  #lastAckBatch = Promise.resolve();

  constructor(
    private readonly transport: Transport,
    private readonly service: string,
    private readonly handlers: Handlers,
    { concurrency = 10, leaseSeconds = 30, shutdownTimeoutMs = 20_000, signal, ...rest }: ConsumeOptions,
  ) {
    refuseUnknown(rest);
    if (handlers.size === 0)
      throw new Error("the receiver has no handler, so every message would become a dead letter");
    this.#concurrency = inRange("concurrency", concurrency, 1, MAX_CONCURRENCY);
    this.#leaseSeconds = leaseSeconds;
    this.#shutdownTimeoutMs = inRange("shutdownTimeoutMs", shutdownTimeoutMs, 0, DAY_MS);
    this.#signal = signal;
    setMaxListeners(MAX_CONCURRENCY, this.#reporting.signal);
  }

  async run(): Promise<void> {
    const termination = new AbortController();
    const terminate = () => termination.abort();
    if (!this.#signal) process.on("SIGTERM", terminate).on("SIGINT", terminate);
    const poller = this.#poll();
    try {
      await Promise.race([poller, aborted(this.#signal ?? termination.signal)]);
    } finally {
      process.off("SIGTERM", terminate).off("SIGINT", terminate);
      await this.#shutDown(poller);
    }
  }

  async #shutDown(poller: Promise<void>): Promise<void> {
    const deadline = performance.now() + this.#shutdownTimeoutMs;
    this.#isStopping = true;
    this.#wakePoller();
    await settledWithin(POLL_MS + 1000, [poller]);
    this.#polling.abort();
    await settledWithin(deadline - performance.now(), this.#jobs.keys());
    for (const handler of this.#jobs.values()) {
      handler.abort(new Retry({ reason: "the consumer is shutting down", afterSeconds: 0 }));
    }
    await settledWithin(REPORT_MS, this.#jobs.keys());
    this.#reporting.abort();
  }

  async #poll(): Promise<void> {
    while (!this.#isStopping) {
      const free = this.#concurrency - this.#jobs.size;
      if (free === 0) {
        await new Promise<void>((resolve) => (this.#wakePoller = resolve));
        continue;
      }
      for (const envelope of await this.#receive(Math.min(free, MAX_RECEIVE))) {
        const handler = new AbortController();
        const job = this.#supervise(fromEnvelope(envelope, handler.signal)).finally(() => {
          this.#jobs.delete(job);
          this.#wakePoller();
        });
        this.#jobs.set(job, handler);
      }
    }
  }

  async #receive(max: number): Promise<Envelope[]> {
    const { signal } = this.#polling;
    const body = { max, lease_seconds: this.#leaseSeconds, wait_seconds: POLL_MS / 1000 };
    const target = path("services", this.service, "receive");
    try {
      return (
        await this.transport.run<Schemas["ReceivedBatch"]>("POST", target, { body, waitMs: POLL_MS, signal })
      ).messages;
    } catch (error) {
      if (
        !(error instanceof HubError) ||
        (error.status && error.status < 500 && ![408, 429].includes(error.status))
      )
        throw error;
      if (!signal.aborted) this.transport.logger.warn(`cannot receive messages; retrying: ${error.message}`);
      await sleep(POLL_MS, signal);
      return [];
    }
  }

  async #supervise(message: Message): Promise<void> {
    const lease = new AbortController();
    void this.#keepLease(message, lease.signal);
    const shutdown = aborted(message.signal).then(() => {
      throw message.signal.reason;
    });
    const [result] = await Promise.allSettled([Promise.race([this.handlers.run(message), shutdown])]);
    lease.abort();
    if (result.status === "fulfilled") await this.#ack(message, result.value);
    else await this.#nack(message, message.signal.reason ?? result.reason);
  }

  async #keepLease({ id, attempt }: Message, signal: AbortSignal): Promise<void> {
    const intervalMs = (this.#leaseSeconds * 1000) / 3;
    const call = { body: { attempt, seconds: this.#leaseSeconds }, timeoutMs: 2 * intervalMs, signal };
    let delayMs = intervalMs;
    while (await sleep(delayMs, signal)) {
      delayMs = intervalMs;
      try {
        await this.transport.run("POST", path("messages", id, "extend"), call);
      } catch (error) {
        if (signal.aborted) return;
        // The handler goes on, because a late ack still counts.
        this.transport.logger.warn(
          `cannot extend the lease of ${id}, which may arrive again: ${String(error)}`,
        );
        if (error instanceof HubError && error.code === codes.messageConflict) return;
        delayMs = Math.min(intervalMs, EXTEND_RETRY_MS);
      }
    }
  }

  async #ack(message: Message, reply: string): Promise<void> {
    const isTooLarge = Buffer.byteLength(reply) > MAX_REPLY_BYTES;
    // A saga drops a long reply anyway, and would take a rejection to mean that the step is not done.
    if (reply === NO_REPLY || (isTooLarge && message.saga)) {
      // Sends at once, or with all that finish while the previous batch is in flight.
      if (this.#pendingAcks.push(message) === 1)
        this.#lastAckBatch = this.#lastAckBatch.then(() => this.#flushAcks());
      await this.#lastAckBatch;
    } else if (isTooLarge) {
      await this.#nack(message, new Reject("the handler succeeded, but its reply is over 64 KiB"));
    } else {
      const body = { reply: JSON.parse(reply) as unknown };
      await this.#report(path("messages", message.id, "ack"), body, { attempt: message.attempt });
    }
  }

  async #flushAcks(): Promise<void> {
    const messages = this.#pendingAcks.splice(0);
    const ids = messages.map(({ id }) => id);
    const attempts = messages.map(({ attempt }) => attempt);
    const response = await this.#report<Schemas["AckBatchView"]>("/messages/ack", { ids }, { attempts });
    response?.results.forEach((result, index) => {
      if ("code" in result)
        this.transport.logger.warn(`the hub refused the ack of ${ids[index]}: ${result.detail}`);
    });
  }

  async #nack({ id, attempt }: Message, error: unknown): Promise<void> {
    if (!(error instanceof Reject || error instanceof Retry))
      this.transport.logger.error(`the handler of ${id} failed`, error);
    const after = error instanceof Retry ? error.afterSeconds : undefined;
    await this.#report(path("messages", id, "nack"), {
      attempt,
      reject: error instanceof Reject,
      reason: failureReason(error)
        .slice(0, MAX_REASON_CHARS)
        .replace(/[\0\p{Surrogate}]/gu, ""),
      delay_seconds: after && Math.ceil(Math.min(Math.max(after, 0), MAX_DELAY_SECONDS)),
    });
  }

  /** `newer` has the fields that a hub before 0.4 refuses. */
  async #report<T>(target: string, body: object, newer: object = {}): Promise<T | undefined> {
    try {
      const call = { body: { ...body, ...newer }, signal: this.#reporting.signal };
      return await this.transport.run<T>("POST", target, call);
    } catch (error) {
      if (error instanceof HubError && error.errors.some(({ pointer }) => pointer.slice(1) in newer))
        return this.#report(target, body);
      this.transport.logger.warn(`POST ${target} failed, so the message may arrive again: ${String(error)}`);
      return undefined;
    }
  }
}
