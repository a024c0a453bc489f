/** One run of a handler, and what can end it early: its timeout, a shutdown, or a lost lease. */

import { AsyncLocalStorage } from "node:async_hooks";
import { setMaxListeners } from "node:events";

import type { Logger } from "./config.js";
import { Retry, type Message } from "./message.js";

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

/** The attempt whose handler runs this code. */
export const currentAttempt = new AsyncLocalStorage<Attempt>();

export class Attempt {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  readonly startedAt = performance.now();
  /** As the handler gets it. */
  readonly message: Message;
  #isSignalUsed = false;

  constructor(
    message: Omit<Message, "signal">,
    readonly logger: Logger,
  ) {
    // Each open transaction listens.
    setMaxListeners(Infinity, this.signal);
    const useSignal = () => {
      this.#isSignalUsed = true;
      return this.signal;
    };
    this.message = {
      ...message,
      get signal() {
        return useSignal();
      },
    };
  }

  abort(reason: AbortedError): void {
    this.#controller.abort(reason);
  }

  /** A handler that does not use the signal cannot stop. So it goes on, and its late ack counts. */
  onLeaseLost(): void {
    if (this.#isSignalUsed) this.abort(new AbortedError("the lease is lost"));
  }

  /** A handler that has seen the abort may have skipped its work, even if it returns. */
  throwIfInterrupted(): void {
    if (this.#isSignalUsed) this.signal.throwIfAborted();
  }
}
