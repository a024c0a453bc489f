/** Pulls messages, and runs their handlers. */

import { setMaxListeners } from "node:events";

import { AbortedError, Attempt } from "./attempt.js";
import { pollCheckBacks } from "./consumer/check-backs.js";
import { inRange, refuseUnknown } from "./config.js";
import { isRefusal } from "./errors.js";
import { Leases, type Lease } from "./consumer/leases.js";
import type { Envelope } from "./message.js";
import { path } from "./paths.js";
import type { Receiver } from "./receiver.js";
import type { Schemas } from "./schema.js";
import { aborted, DAY_MS, settledWithin, sleep } from "./timers.js";
import type { Transport } from "./transport.js";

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
/** Time for the last acks and nacks after the shutdown timeout. */
const REPORT_MS = 5000;
const MAX_RECEIVE = 100;
/** As many ids as one batch of acks takes. */
const MAX_CONCURRENCY = 1000;
/** `npm start` forwards a signal that its whole process group has got already. */
const DUPLICATE_SIGNAL_MS = 1000;

export class Consumer {
  readonly #concurrency: number;
  readonly #leaseSeconds: number;
  readonly #shutdownTimeoutMs: number;
  readonly #signal: AbortSignal | undefined;
  readonly #ended = new AbortController();
  readonly #leases: Leases;
  /** A job has a slot until the hub has its result. */
  readonly #slots = new Set<Promise<void>>();
  /** The messages whose result is still open, by id. */
  readonly #running = new Map<string, { lease: Lease; attempt: Attempt }>();
  #isStopping = false;
  #wakePoller = () => {};
  #hasReceived = false;
  #refusedSince: number | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly service: string,
    private readonly receiver: Receiver,
    { concurrency = 10, leaseSeconds = 30, shutdownTimeoutMs = 20_000, signal, ...rest }: ConsumeOptions,
  ) {
    refuseUnknown(rest);
    if (receiver.handlers.size === 0)
      throw new Error("the receiver has no handler, so every message would become a dead letter");

    this.#concurrency = inRange("concurrency", concurrency, 1, MAX_CONCURRENCY);
    this.#leaseSeconds = leaseSeconds;
    this.#shutdownTimeoutMs = inRange("shutdownTimeoutMs", shutdownTimeoutMs, 0, DAY_MS);
    this.#signal = signal;
    this.#leases = new Leases(transport, leaseSeconds, this.#ended.signal);
    setMaxListeners(2 * MAX_CONCURRENCY, this.#ended.signal);
  }

  async run(): Promise<void> {
    this.transport.checkToken();

    const termination = new AbortController();
    const terminate = () => {
      termination.abort();
      // Another Ctrl-C then ends the process at once.
      setTimeout(() => process.off("SIGINT", terminate), DUPLICATE_SIGNAL_MS).unref();
    };
    if (!this.#signal) process.on("SIGTERM", terminate).on("SIGINT", terminate);

    const { database } = this.receiver;
    if (database) void pollCheckBacks(this.transport, this.service, database, this.#ended.signal);
    const poller = this.#poll();
    try {
      await Promise.race([poller, aborted(this.#signal ?? termination.signal)]);
    } finally {
      this.#isStopping = true;
      this.#wakePoller();
      await Promise.all([settledWithin(POLL_MS + REPORT_MS, [poller]), this.#drain()]);
      this.#ended.abort();
      process.off("SIGTERM", terminate).off("SIGINT", terminate);
    }
  }

  async #drain(): Promise<void> {
    await settledWithin(this.#shutdownTimeoutMs, this.#slots);
    for (const { attempt } of this.#running.values())
      attempt.abort(new AbortedError("the handler was cut off by a shutdown", true));
    await settledWithin(REPORT_MS, this.#slots);
  }

  async #poll(): Promise<void> {
    while (!this.#isStopping) {
      const free = this.#concurrency - this.#slots.size;
      if (free === 0) {
        await new Promise<void>((resolve) => (this.#wakePoller = resolve));
        continue;
      }

      const unstarted: Lease[] = [];
      for (const envelope of await this.#receive(Math.min(free, MAX_RECEIVE))) {
        const running = this.#running.get(envelope.id);
        // The lease of a running job has expired, and this consumer has got the next one.
        if (running) running.lease.attempt = envelope.attempt;
        else if (this.#isStopping) unstarted.push(envelope);
        else this.#start(envelope);
      }
      await Promise.all(unstarted.map((lease) => this.#report(lease, this.#leases.release(lease))));
    }
  }

  async #receive(max: number): Promise<Envelope[]> {
    const { signal } = this.#ended;
    const body = { max, lease_seconds: this.#leaseSeconds, wait_seconds: POLL_MS / 1000 };
    const target = path("services", this.service, "receive");
    try {
      const { messages } = await this.transport.run<Schemas["ReceivedBatch"]>("POST", target, {
        body,
        // This release may have the fix for what has failed, so the hub brings those retries forward.
        headers: this.#hasReceived ? {} : { "hub-consumer-started": "true" },
        waitMs: POLL_MS,
        signal,
      });
      if (!Array.isArray(messages)) throw new Error("the response is not from a Message Hub");
      this.#hasReceived = true;
      this.#refusedSince = undefined;
      return messages;
    } catch (error) {
      if (this.#isLastingRefusal(error)) throw error;
      if (!signal.aborted) this.transport.logger.warn(`cannot receive messages; retrying: ${String(error)}`);
      await sleep(POLL_MS, signal);
      return [];
    }
  }

  /** At the start, a refusal is a wrong setting. Later, a token or a registration may be about to return. */
  #isLastingRefusal(error: unknown): boolean {
    if (!isRefusal(error) || (this.#hasReceived && this.transport.awaitsRenewal(error))) {
      this.#refusedSince = undefined;
      return false;
    }
    this.#refusedSince ??= performance.now();
    return !this.#hasReceived || performance.now() - this.#refusedSince > this.transport.timeoutMs;
  }

  #start(envelope: Envelope): void {
    const lease = { id: envelope.id, attempt: envelope.attempt };
    const attempt = new Attempt(envelope, this.transport.logger);
    const slot = this.#supervise(lease, attempt).finally(() => {
      this.#slots.delete(slot);
      this.#wakePoller();
    });
    this.#slots.add(slot);
  }

  async #supervise(lease: Lease, attempt: Attempt): Promise<void> {
    const keeper = new AbortController();
    this.#running.set(lease.id, { lease, attempt });
    void this.#leases.keep(lease, attempt, keeper.signal);
    const outcome = await this.receiver.handlers.run(attempt);
    keeper.abort();
    this.#running.delete(lease.id);

    const isDone = typeof outcome === "string";
    await this.#report(lease, isDone ? this.#leases.ack(lease, outcome) : this.#leases.nack(lease, outcome));
  }

  async #report({ id }: Lease, call: Promise<void>): Promise<void> {
    try {
      await call;
    } catch (error) {
      this.transport.logger.warn(
        `the hub did not take the result of ${id}, which may arrive again: ${String(error)}`,
      );
    }
  }
}
