/** The idempotency keys of what a handler sends. Its retry derives the same ones, and so doubles nothing. */

import { hash } from "node:crypto";

import type { Message } from "./message.js";

/** The keys of one attempt. */
export class SendKeys {
  readonly #counts = new Map<string, number>();
  readonly #givenBack = new Set<string>();

  constructor(
    private readonly service: string | undefined,
    private readonly message: Message,
  ) {}

  /** Equal requests get consecutive keys. `values` is a result of `sortedCopy`. */
  take(target: string, values: unknown): string {
    const { id, idempotencyKey = id, snoozes = 0 } = this.message;
    // A handler that snoozes has not failed, so its next run sends anew.
    const request = JSON.stringify([this.service, idempotencyKey, snoozes, target, values]);
    // An id begins with the time, which keeps the hub's index of keys compact.
    const prefix = String(idempotencyKey).replaceAll("-", "").slice(0, 12);
    const stem = `${prefix}-${hash("sha256", request).slice(0, 32)}-`;

    const failed = this.#givenBack.values().find((key) => key.startsWith(stem));
    if (failed) {
      this.#givenBack.delete(failed);
      return failed;
    }

    const count = (this.#counts.get(stem) ?? 0) + 1;
    this.#counts.set(stem, count);
    return `${stem}${count}`;
  }

  /** For a call that has failed: the next equal one tries it again. */
  giveBack(key: string): void {
    this.#givenBack.add(key);
  }

  /** For a key that the handler passes, which may be that of a failed call. */
  reserve(key: string): void {
    this.#givenBack.delete(key);
  }
}
