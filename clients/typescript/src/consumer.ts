/** Pulls messages, and runs their handlers. */

import { AbortedError, Attempt } from "./attempt.js";
import { inRange, refuseUnknown } from "./config.js";
import { pollCheckBacks } from "./consumer/check-backs.js";
import { Leases } from "./consumer/leases.js";
import { ReceiveCalls } from "./consumer/receive-calls.js";
import { Scheduler, type Job, type ReceiveCall } from "./consumer/scheduler.js";
import type { Receiver } from "./receiver.js";
import { aborted, afterThisTurn, DAY_MS, settledWithin } from "./timers.js";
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

/** Time for the last results after the shutdown timeout. */
const REPORT_MS = 5000;
/** As many messages as one call can ask for. */
const MAX_CONCURRENCY = 1000;
const MAX_LEASE_SECONDS = 300;
/** `npm start` forwards a signal that its whole process group has got already. */
const DUPLICATE_SIGNAL_MS = 1000;

export class Consumer {
  readonly #shutdownTimeoutMs: number;
  readonly #signal: AbortSignal | undefined;
  readonly #ended = new AbortController();
  readonly #failed = Promise.withResolvers<never>();
  readonly #scheduler: Scheduler;
  readonly #calls: ReceiveCalls;
  readonly #leases: Leases;
  #releaseTimer: NodeJS.Timeout | undefined;
  #areCallsDue = false;
  #onProgress = () => {};

  constructor(
    private readonly transport: Transport,
    private readonly service: string,
    private readonly receiver: Receiver,
    { concurrency = 10, leaseSeconds = 30, shutdownTimeoutMs = 20_000, signal, ...rest }: ConsumeOptions,
  ) {
    refuseUnknown(rest);
    if (receiver.handlers.size === 0)
      throw new Error("the receiver has no handler, so every message would become a dead letter");

    inRange("concurrency", concurrency, 1, MAX_CONCURRENCY);
    inRange("leaseSeconds", leaseSeconds, 1, MAX_LEASE_SECONDS);
    this.#shutdownTimeoutMs = inRange("shutdownTimeoutMs", shutdownTimeoutMs, 0, DAY_MS);
    this.#signal = signal;
    this.#scheduler = new Scheduler(concurrency, leaseSeconds * 1000);
    this.#calls = new ReceiveCalls(transport, service, leaseSeconds, this.#ended.signal);
    this.#leases = new Leases(transport, leaseSeconds);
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
    void this.#leases.keepAll(this.#ended.signal);
    this.#makeCalls();
    try {
      await Promise.race([this.#failed.promise, aborted(this.#signal ?? termination.signal)]);
    } finally {
      await this.#shutDown();
      process.off("SIGTERM", terminate).off("SIGINT", terminate);
    }
  }

  async #shutDown(): Promise<void> {
    const scheduler = this.#scheduler;
    scheduler.stop();
    clearTimeout(this.#releaseTimer);
    this.#advance();

    await this.#waitUntil(() => scheduler.hasReportedAll, this.#shutdownTimeoutMs);
    for (const attempt of this.#leases.attempts)
      attempt.abort(new AbortedError("the handler was cut off by a shutdown", true));
    await this.#waitUntil(() => scheduler.hasReportedAll && !scheduler.isPolling, REPORT_MS);

    this.#ended.abort();
    this.#calls.warnOfLost(scheduler.unsentResults, "the consumer has shut down");
  }

  async #waitUntil(condition: () => boolean, timeoutMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#onProgress = () => {
      if (condition()) resolve();
    };
    this.#onProgress();
    await settledWithin(timeoutMs, [promise]);
  }

  /** Starts waiting messages now, and makes calls once the results of this turn are in. */
  #advance(now = performance.now()): void {
    for (let job; (job = this.#scheduler.nextJob(now));) void this.#handle(job);
    this.#onProgress();

    if (this.#areCallsDue) return;
    this.#areCallsDue = true;
    afterThisTurn(() => this.#makeCalls());
  }

  #makeCalls(): void {
    this.#areCallsDue = false;
    if (this.#ended.signal.aborted) return;

    const now = performance.now();
    for (let call; (call = this.#scheduler.nextCall(now));) void this.#call(call);

    const releaseAt = this.#scheduler.nextReleaseAt;
    if (releaseAt === undefined || this.#releaseTimer) return;
    this.#releaseTimer = setTimeout(
      () => {
        this.#releaseTimer = undefined;
        this.#advance();
      },
      Math.max(releaseAt - now, 1),
    );
  }

  async #call(call: ReceiveCall): Promise<void> {
    const response = await this.#calls.run(call).catch((error: unknown) => {
      this.#scheduler.stop();
      this.#failed.reject(error);
      return { keepResults: false };
    });

    if (!Array.isArray(response)) this.#scheduler.onFailure(call, response);
    else
      for (const job of this.#scheduler.onResponse(call, response, performance.now())) void this.#handle(job);
    this.#advance();
  }

  async #handle({ lease, envelope }: Job): Promise<void> {
    const attempt = new Attempt(envelope, this.transport.logger);
    this.#leases.add(lease, attempt);
    const outcome = await this.receiver.handlers.run(attempt);
    this.#leases.remove(lease);

    const now = performance.now();
    this.#scheduler.onHandlerEnd(lease, outcome, now - attempt.startedAt);
    this.#advance(now);
  }
}
