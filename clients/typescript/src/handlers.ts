/** Finds the handler of a message and runs it, unless the message is a repeat. */

import type { Logger } from "./config.js";
import type { Inbox } from "./inbox.js";
import { encodeReply, Reject, Retry, type Handler, type Message } from "./message.js";

/** The type of the messages that `message-hub services test` sends. */
const TEST_TYPE = "hub.test";

export class Handlers {
  readonly #byPattern = new Map<string, { matcher: RegExp; handler: Handler }>();
  readonly #running = new Set<string>();

  constructor(
    private readonly inbox: Inbox,
    private readonly logger: Logger,
  ) {}

  get size(): number {
    return this.#byPattern.size;
  }

  add(pattern: string, handler: Handler): void {
    if (this.#byPattern.has(pattern)) throw new Error(`${pattern} has a handler already`);
    const source = pattern.replace(/[.+?^${}()|[\]\\]/g, "\\$&").replaceAll("*", ".*");
    this.#byPattern.set(pattern, { matcher: new RegExp(`^${source}$`, "s"), handler });
  }

  /** Resolves to the reply as JSON. */
  async run(message: Message): Promise<string> {
    const handler = this.#find(message.type);
    if (this.#running.has(message.id)) throw new Retry({ reason: "an earlier attempt is still running" });
    this.#running.add(message.id);
    try {
      const recalled = await this.inbox.get(message.id);
      if (recalled) return recalled;
      const reply = encodeReply(message, await handler(message));
      await this.#record(message, reply);
      return reply;
    } finally {
      this.#running.delete(message.id);
    }
  }

  #find(type: string): Handler {
    const exact = this.#byPattern.get(type);
    if (exact) return exact.handler;
    if (type === TEST_TYPE) return () => undefined;
    for (const { matcher, handler } of this.#byPattern.values()) {
      if (matcher.test(type)) return handler;
    }
    this.logger.warn(`no handler for the type ${type}: the message is rejected`);
    throw new Reject(`no handler for the type ${type}`);
  }

  async #record(message: Message, reply: string): Promise<void> {
    try {
      await this.inbox.set(message.id, reply);
    } catch (error) {
      // The work is done. A failed attempt would make the hub ask for it again.
      this.logger.error(`the inbox did not record the message ${message.id}`, error);
    }
  }
}
