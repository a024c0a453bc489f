/** One run of a handler, and what can end it early: its timeout, a shutdown, a lost lease, or its saga. */

import { AsyncLocalStorage } from "node:async_hooks";
import { setMaxListeners } from "node:events";

import { StackMarker } from "./async-stack.js";
import type { Logger } from "./config.js";
import { fromEnvelope, Retry, type Envelope, type Message } from "./message.js";
import { SendKeys } from "./send-keys.js";
import { unlessAborted } from "./timers.js";

/** The attempt has ended before its handler. */
export class AbortedError extends Retry {
  constructor(
    reason: string,
    /** Whether the message is not at fault, and so needs no backoff. */
    readonly isCutOff = false,
  ) {
    super({ reason, afterSeconds: isCutOff ? 0 : undefined });
  }
}

/** The attempt whose handler has started this code. */
export const currentAttempt = new AsyncLocalStorage<Attempt | undefined>();

const byMessage = new WeakMap<Message, Attempt>();
const runningById = new Map<string, Attempt>();

export class Attempt {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  /** Ends the wait for the handler. `signal` may abort before it. */
  readonly #abandoned = new AbortController();
  readonly startedAt = performance.now();
  /** As the handler gets it. */
  readonly message: Message;
  /** The topic, or else the service. */
  readonly destination: string | undefined;
  /** The option `rejectUnreadable` of the receiver that runs it. */
  rejectsUnreadable = false;
  /** Whether `once` has the record of its step, which also knows of a compensation. */
  hasStepRecord = false;
  readonly sendKeys: SendKeys;
  readonly #marker = new StackMarker();
  readonly #trackedEnds: Promise<void>[] = [];
  #timeoutMs: number | undefined;
  #isSignalUsed = false;
  #hasSucceeded = false;

  constructor(
    envelope: Envelope,
    readonly logger: Logger,
  ) {
    // Each open transaction listens.
    setMaxListeners(Infinity, this.signal);
    const useSignal = () => {
      this.#isSignalUsed = true;
      return this.signal;
    };
    this.message = {
      ...fromEnvelope(envelope),
      get signal() {
        return useSignal();
      },
    };
    this.destination = envelope.topic ?? envelope.target_service;
    this.sendKeys = new SendKeys(envelope.target_service, this.message);
    byMessage.set(this.message, this);
  }

  /** A shared queue may pass a message, or a copy of it, on in the context of another one. */
  static of(message: Message): Attempt | undefined {
    const current = currentAttempt.getStore();
    const other = current?.message.id === message.id ? undefined : runningById.get(message.id);
    return byMessage.get(message) ?? other ?? current;
  }

  /** The attempt that limits the caller. A timer or a queue outlives an aborted attempt that has started it. */
  static async ofCaller(): Promise<Attempt | undefined> {
    const attempt = currentAttempt.getStore();
    if (!attempt?.signal.aborted) return attempt;
    return (await attempt.#marker.relationOfCaller()) === "unknown" ? undefined : attempt;
  }

  /** Rejects when the attempt is aborted, at the latest: a promise that hangs holds no slot. */
  async run<T>(work: () => Promise<T>, timeoutMs: number | undefined): Promise<T> {
    const { id } = this.message;
    runningById.set(id, this);

    this.#timeoutMs = timeoutMs;
    const timer = timeoutMs && setTimeout(() => this.#timeOut(), timeoutMs);
    try {
      const result = await unlessAborted(
        currentAttempt.run(this, () => this.#marker.run(work)),
        this.#abandoned.signal,
      );
      this.#hasSucceeded = true;
      return result;
    } catch (error) {
      if (!this.signal.aborted) throw error;

      await unlessAborted(Promise.all(this.#trackedEnds), this.#abandoned.signal);
      // A handler that is told to stop throws the error of whatever it has passed the signal to.
      throw this.signal.reason;
    } finally {
      clearTimeout(timer);
      this.#timeoutMs = undefined;
      if (runningById.get(id) === this) runningById.delete(id);
    }
  }

  /** Not for what a handler leaves behind. But after a failure, its code may go on beside its retry. */
  get derivesKeys(): boolean {
    return !this.#hasSucceeded;
  }

  /** Runs a handler inside `once`. Its transaction ends when the signal aborts, but its code goes on. */
  async track(work: () => unknown): Promise<unknown> {
    const { promise, resolve: end } = Promise.withResolvers<void>();
    this.#trackedEnds.push(promise);
    try {
      return await work();
    } finally {
      end();
    }
  }

  /** Reads the clock, because no timer fires while a handler blocks the event loop. */
  throwIfAborted(): void {
    if (this.#timeoutMs && performance.now() - this.startedAt > this.#timeoutMs) this.#timeOut();
    this.signal.throwIfAborted();
  }

  #timeOut(): void {
    this.abort(new AbortedError(`the handler timed out after ${this.#timeoutMs} ms`));
  }

  abort(reason: AbortedError): void {
    this.#abandoned.abort(reason);
    this.#controller.abort(reason);
  }

  /** A handler that does not use the signal cannot stop. So it goes on, and its late ack counts. */
  onLeaseLost(): void {
    if (this.#isSignalUsed) this.abort(new AbortedError("the lease is lost"));
  }

  /** The attempt lasts until the handler has stopped, because its result lets the compensation begin. */
  onSagaCause(cause: string): void {
    if (this.#isSignalUsed) this.#controller.abort(new AbortedError(`the saga will compensate (${cause})`));
  }

  /** A handler that has seen the abort may have skipped its work, even if it returns. */
  throwIfInterrupted(): void {
    if (this.#isSignalUsed) this.signal.throwIfAborted();
  }
}
