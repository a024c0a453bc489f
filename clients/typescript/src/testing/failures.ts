/** Throws the error of a handler in the test that waits for it. */

import type { Hub } from "../hub.js";
import { Reject, Retry, type Message } from "../message.js";
import { path } from "../paths.js";
import type { Schemas } from "../schema.js";
import { unreadablePart } from "../unreadable.js";

/** Only the first is thrown, and only once: its retries would fail a test that has expected it. */
export class Failures {
  #first: { error: unknown; isThrown: boolean } | undefined;
  /** The errors of messages without a handler, by id. */
  readonly #unhandled = new Map<string, unknown>();

  observe(error: unknown, { id, saga }: Message): void {
    const unreadable = unreadablePart(id, error);
    const isBug = !(error instanceof Retry || error instanceof Reject);

    if (isBug || (unreadable && saga)) this.#add(error);
    else if (unreadable === "type") this.#unhandled.set(id, error);
  }

  /** A missing handler is a failure if the hub retries the message, which takes minutes. It rejects a request. */
  async checkUnhandled(hub: Hub): Promise<void> {
    for (const [id, error] of this.#unhandled) {
      const { status } = await hub.call<Schemas["MessageView"]>("GET", path("messages", id));
      if (status === "retrying") this.#add(error);
      if (status !== "pending" && status !== "delivering") this.#unhandled.delete(id);
    }
  }

  throwFirst(): void {
    if (!this.#first || this.#first.isThrown) return;
    this.#first.isThrown = true;
    throw this.#first.error;
  }

  #add(error: unknown): void {
    this.#first ??= { error, isThrown: false };
  }
}
