/** Where a receiver remembers the messages that it has handled. */

import { DROPPED_REPLY } from "./outcome.js";

/** Maps the id of each handled message, and its `idempotencyKey`, to its reply. Both methods may be async. */
export interface Inbox {
  get(messageId: string): string | null | undefined | Promise<string | null | undefined>;
  set(messageId: string, reply: string): unknown;
}

/** Remembers the newest messages of this process. Above `maxBytes`, the oldest lose only their replies. */
export class MemoryInbox implements Inbox {
  readonly #replies = new Map<string, string>();
  /** Kept between calls, because a new iterator would first step over all deleted entries. */
  readonly #oldestIds = this.#replies.keys();
  /** The size of each reply that is worth dropping, oldest first. */
  readonly #sizes = new Map<string, number>();
  #bytes = 0;

  constructor(
    private readonly capacity = 10_000,
    private readonly maxBytes = 8 << 20,
  ) {}

  get(messageId: string): string | undefined {
    return this.#replies.get(messageId);
  }

  set(messageId: string, reply: string): void {
    this.#replies.set(messageId, reply);
    this.#forgetSize(messageId);
    if (reply.length > DROPPED_REPLY.length) {
      const size = Buffer.byteLength(reply, "utf16le");
      this.#sizes.set(messageId, size);
      this.#bytes += size;
    }

    if (this.#replies.size > this.capacity) {
      const oldest = this.#oldestIds.next().value!;
      this.#replies.delete(oldest);
      this.#forgetSize(oldest);
    }

    if (this.#bytes <= this.maxBytes) return;
    for (const oldest of this.#sizes.keys()) {
      if (this.#bytes <= this.maxBytes) break;
      this.#replies.set(oldest, DROPPED_REPLY);
      this.#forgetSize(oldest);
    }
  }

  #forgetSize(messageId: string): void {
    this.#bytes -= this.#sizes.get(messageId) ?? 0;
    this.#sizes.delete(messageId);
  }
}
