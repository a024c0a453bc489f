/** Decides what a consumer asks for, reports, starts and gives back. No I/O, and no clock. */

import type { Envelope } from "../message.js";
import type { Outcome } from "../outcome.js";
import type { Lease } from "./leases.js";
import { countThatFit, releaseOf, resultOf, type Result } from "./results.js";

const MAX_REPORTS_IN_FLIGHT = 2;
const MAX_AHEAD = 1000;
/** With slower handlers, messages that wait here might have started sooner at another consumer. */
const MAX_HANDLER_MS = 100;
const MAX_ROUND_TRIP_MS = 100;
const MAX_WAIT_MS = 500;
/** The share of a new sample in a moving average. */
const SAMPLE_WEIGHT = 0.2;

/** A message that this consumer has leased. */
export interface Job {
  readonly lease: Lease;
  readonly envelope: Envelope;
}

/** A call of `receive`. With results it is a report, which never waits, and otherwise a long poll. */
export interface ReceiveCall {
  /** Slots that stay free until the call ends. */
  readonly max: number;
  readonly ahead: number;
  readonly results: Result[];
  readonly startedAt: number;
}

export class Scheduler {
  readonly #maxWaitMs: number;
  readonly #running = new Map<string, Lease>();
  /** Oldest first. */
  #waiting: Job[] = [];
  #results: Result[] = [];
  #poll: ReceiveCall | undefined;
  readonly #reports = new Set<ReceiveCall>();
  #roundTripMs: number | undefined;
  #handlerMs: number | undefined;
  #isStopping = false;

  constructor(
    private readonly concurrency: number,
    leaseMs: number,
  ) {
    this.#maxWaitMs = Math.min(MAX_WAIT_MS, leaseMs / 3);
  }

  /** Whether no handler runs, and the hub has all results. */
  get hasReportedAll(): boolean {
    return this.#running.size + this.#results.length + this.#reports.size === 0;
  }

  get isPolling(): boolean {
    return this.#poll !== undefined;
  }

  get unsentResults(): readonly Result[] {
    return this.#results;
  }

  /** When the oldest waiting message is given back, unless it starts before. */
  get nextReleaseAt(): number | undefined {
    const [oldest] = this.#waiting;
    return oldest && oldest.lease.receivedAt + this.#maxWaitMs;
  }

  /** The next call to make, if any. It is in flight until `onResponse` or `onFailure`. */
  nextCall(now: number): ReceiveCall | undefined {
    return this.#results.length > 0 ? this.#nextReport(now) : this.#nextPoll(now);
  }

  /** The next waiting message to start, if a slot is free. Gives back those that have waited too long. */
  nextJob(now: number): Job | undefined {
    for (let job; (job = this.#waiting[0]);) {
      const isOverdue = now - job.lease.receivedAt >= this.#maxWaitMs;
      if (!isOverdue && this.#freeSlots() === 0) break;

      this.#waiting.shift();
      if (!isOverdue) return this.#start(job);
      this.#results.push(releaseOf(job.lease));
      this.#handlerMs = undefined;
    }
    return undefined;
  }

  /** Returns the messages that must start at once. */
  onResponse(call: ReceiveCall, envelopes: Envelope[], now: number): Job[] {
    this.#end(call);
    if (call.results.length > 0)
      this.#roundTripMs = average(this.#roundTripMs, Math.min(now - call.startedAt, MAX_ROUND_TRIP_MS));

    const started: Job[] = [];
    envelopes.forEach((envelope, index) => {
      const { id, attempt } = envelope;
      const job = { lease: { id, attempt, receivedAt: now }, envelope };
      // If it runs or waits already, its lease has expired, and this consumer has got the next one.
      const running = this.#running.get(id);
      if (attempt > 1) this.#waiting = this.#waiting.filter(({ lease }) => lease.id !== id);

      if (running) running.attempt = attempt;
      else if (this.#isStopping) this.#results.push(releaseOf(job.lease));
      else if (index < call.max) started.push(this.#start(job));
      else this.#waiting.push(job);
    });
    return started;
  }

  onFailure(call: ReceiveCall, { keepResults }: { keepResults: boolean }): void {
    this.#end(call);
    if (keepResults) this.#results = call.results.concat(this.#results);
  }

  onHandlerEnd(lease: Lease, outcome: Outcome, handlerMs: number): void {
    this.#running.delete(lease.id);
    this.#results.push(resultOf(lease, outcome));
    this.#handlerMs = average(this.#handlerMs, handlerMs);
  }

  /** Asks for nothing more, and gives back what waits or still arrives. */
  stop(): void {
    this.#isStopping = true;
    for (const { lease } of this.#waiting.splice(0)) this.#results.push(releaseOf(lease));
  }

  #nextReport(startedAt: number): ReceiveCall | undefined {
    if (this.#reports.size === MAX_REPORTS_IN_FLIGHT) return undefined;

    const results = this.#results.splice(0, countThatFit(this.#results));
    // Large replies would pile up if each call brought more messages than it reports.
    const asks = !this.#isStopping && this.#results.length === 0;
    const report = {
      max: asks ? this.#freeSlots() : 0,
      ahead: asks ? this.#wanted() : 0,
      results,
      startedAt,
    };
    this.#reports.add(report);
    return report;
  }

  #nextPoll(startedAt: number): ReceiveCall | undefined {
    const max = this.#freeSlots();
    if (this.#isStopping || this.#poll || max === 0) return undefined;
    // A poll holds its slots for seconds, and would leave none for what such a report brings.
    if (this.#reports.values().some((report) => report.max === 0 && report.ahead > 0)) return undefined;

    return (this.#poll = { max, ahead: this.#wanted(), results: [], startedAt });
  }

  /** As many messages as the handlers start within a round trip, less those that are here or on their way. */
  #wanted(): number {
    const [roundTripMs, handlerMs] = [this.#roundTripMs, this.#handlerMs];
    if (roundTripMs === undefined || handlerMs === undefined || handlerMs > MAX_HANDLER_MS) return 0;
    if (this.#poll?.max === this.concurrency) return 0;

    const starts = Math.floor((this.concurrency * roundTripMs) / handlerMs) || 0;
    return Math.min(Math.max(starts - this.#waiting.length - this.#askedFor("ahead"), 0), MAX_AHEAD);
  }

  #freeSlots(): number {
    return this.concurrency - this.#running.size - this.#askedFor("max");
  }

  #askedFor(field: "max" | "ahead"): number {
    let sum = this.#poll?.[field] ?? 0;
    for (const report of this.#reports) sum += report[field];
    return sum;
  }

  #start(job: Job): Job {
    this.#running.set(job.lease.id, job.lease);
    return job;
  }

  #end(call: ReceiveCall): void {
    if (call === this.#poll) this.#poll = undefined;
    else this.#reports.delete(call);
  }
}

function average(previous: number | undefined, sample: number): number {
  return previous === undefined ? sample : previous + (sample - previous) * SAMPLE_WEIGHT;
}
