/** One run of a handler, and what can end it early: its timeout, a shutdown, a lost lease, or its saga. */

import { AsyncLocalStorage } from "node:async_hooks";
import { setMaxListeners } from "node:events";

import { StackMarker } from "./async-stack.js";
import type { Logger } from "./config.js";
import { fromEnvelope, Retry, type Envelope, type Message } from "./message.js";
import { SendKeys } from "./send-keys.js";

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

/** The hidden property of a message that leads to its attempt. A copy does not have it. */
const ATTEMPT = Symbol("attempt");
type Delivered = Message & { [ATTEMPT]?: Attempt };

/** Not a `Map`, whose deleted entries outlive minor collections, and would keep each message's content. */
const running: Attempt[] = [];

/** What few handlers need is made on first use: an `AbortSignal` costs more than all the rest. */
export class Attempt {
  /** All messages share this getter, which keeps them cheap to make. */
  static readonly #signalProperty = {
    enumerable: true,
    configurable: true,
    get(this: Required<Delivered>): AbortSignal {
      this[ATTEMPT].#isSignalUsed = true;
      return this[ATTEMPT].signal;
    },
  };

  readonly startedAt = performance.now();
  /** As the handler gets it. */
  readonly message: Message;
  /** The topic, or else the service. */
  readonly destination: string | undefined;
  /** The option `rejectUnreadable` of the receiver that runs it. */
  rejectsUnreadable = false;
  /** Whether `once` has the record of its step, which also knows of a compensation. */
  hasStepRecord = false;
  readonly #service: string | undefined;
  readonly #marker = new StackMarker();
  readonly #trackedEnds: Promise<void>[] = [];
  #controller: AbortController | undefined;
  #sendKeys: SendKeys | undefined;
  /** Ends the wait for the handler. `signal` may abort before it. */
  #abandon: ((reason: AbortedError) => void) | undefined;
  #abandonedFor: AbortedError | undefined;
  #timeoutMs: number | undefined;
  #isSignalUsed = false;
  #hasSucceeded = false;

  constructor(
    envelope: Envelope,
    readonly logger: Logger,
  ) {
    this.message = fromEnvelope(envelope) as Message;
    Object.defineProperty(this.message, ATTEMPT, { value: this });
    Object.defineProperty(this.message, "signal", Attempt.#signalProperty);
    this.destination = envelope.topic ?? envelope.target_service;
    this.#service = envelope.target_service;
  }

  get signal(): AbortSignal {
    return this.#ensureController().signal;
  }

  get isAborted(): boolean {
    return this.#controller?.signal.aborted ?? false;
  }

  get sendKeys(): SendKeys {
    return (this.#sendKeys ??= new SendKeys(this.#service, this.message));
  }

  /** A shared queue may pass a message, or a copy of it, on in the context of another one. */
  static of(message: Message): Attempt | undefined {
    const own = (message as Delivered)[ATTEMPT];
    if (own) return own;

    const current = currentAttempt.getStore();
    if (current?.message.id === message.id) return current;
    return running.findLast((attempt) => attempt.message.id === message.id) ?? current;
  }

  /** The attempt that limits the caller. A timer or a queue outlives an aborted attempt that has started it. */
  static async ofCaller(): Promise<Attempt | undefined> {
    const attempt = currentAttempt.getStore();
    if (!attempt?.isAborted) return attempt;
    return (await attempt.#marker.relationOfCaller()) === "unknown" ? undefined : attempt;
  }

  /** Rejects when the attempt is aborted, at the latest: a promise that hangs holds no slot. */
  async run<T>(work: () => Promise<T>, timeoutMs: number | undefined): Promise<T> {
    running.push(this);

    this.#timeoutMs = timeoutMs;
    const timer = timeoutMs && setTimeout(() => this.#timeOut(), timeoutMs);
    try {
      const result = await this.#unlessAbandoned(currentAttempt.run(this, () => this.#marker.run(work)));
      this.#hasSucceeded = true;
      return result;
    } catch (error) {
      if (!this.isAborted) throw error;

      await this.#unlessAbandoned(Promise.all(this.#trackedEnds));
      // A handler that is told to stop throws the error of whatever it has passed the signal to.
      throw this.signal.reason;
    } finally {
      clearTimeout(timer);
      this.#timeoutMs = undefined;
      running.splice(running.indexOf(this), 1);
    }
  }

  #unlessAbandoned<T>(work: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      work.then(resolve, reject);
      this.#abandon = reject;
      if (this.#abandonedFor) reject(this.#abandonedFor);
    });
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
    this.#controller?.signal.throwIfAborted();
  }

  #timeOut(): void {
    this.abort(new AbortedError(`the handler timed out after ${this.#timeoutMs} ms`));
  }

  abort(reason: AbortedError): void {
    this.#abandonedFor ??= reason;
    this.#abandon?.(reason);
    this.#ensureController().abort(reason);
  }

  #ensureController(): AbortController {
    if (!this.#controller) {
      this.#controller = new AbortController();
      // Each open transaction listens.
      setMaxListeners(Infinity, this.#controller.signal);
    }
    return this.#controller;
  }

  /** A handler that does not use the signal cannot stop. So it goes on, and its late ack counts. */
  onLeaseLost(): void {
    if (this.#isSignalUsed) this.abort(new AbortedError("the lease is lost"));
  }

  /** The attempt lasts until the handler has stopped, because its result lets the compensation begin. */
  onSagaCause(cause: string): void {
    if (this.#isSignalUsed)
      this.#ensureController().abort(new AbortedError(`the saga will compensate (${cause})`));
  }

  /** A handler that has seen the abort may have skipped its work, even if it returns. */
  throwIfInterrupted(): void {
    if (this.#isSignalUsed) this.signal.throwIfAborted();
  }
}
