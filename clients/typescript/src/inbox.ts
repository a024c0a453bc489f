/** Where a receiver remembers the messages that it has handled. */

/** Maps the id of each handled message to its reply. Both methods may be async. */
export interface Inbox {
  get(messageId: string): string | null | undefined | Promise<string | null | undefined>;
  set(messageId: string, reply: string): unknown;
}

/** Remembers the newest messages of this process. */
export class MemoryInbox implements Inbox {
  readonly #replies = new Map<string, string>();

  constructor(private readonly capacity = 10_000) {}

  get(messageId: string): string | undefined {
    return this.#replies.get(messageId);
  }

  set(messageId: string, reply: string): void {
    this.#replies.set(messageId, reply);
    for (const oldest of this.#replies.keys()) {
      if (this.#replies.size <= this.capacity) break;
      this.#replies.delete(oldest);
    }
  }
}
