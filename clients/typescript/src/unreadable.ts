/** The outcome for a message that this release cannot read. Another release may be able to. */

import { Attempt } from "./attempt.js";
import { Reject, Retry, type Message } from "./message.js";

/** The type has no handler, or the content does not fit the handler's schema. */
export type UnreadablePart = "type" | "content";

const reported = new WeakMap<Error, { messageId: string; part: UnreadablePart }>();

/** Logs the case, and returns the error for it. `reason` must have no value of the content. */
export function reportUnreadable(message: Message, part: UnreadablePart, reason: string): Error {
  const attempt = Attempt.of(message);
  const logger = attempt?.logger ?? console;
  logger.warn(`cannot read the message ${message.id} of the type '${message.type}': ${reason}`);
  if (attempt?.rejectsUnreadable) return new Reject(reason);

  // The hub decides what follows. `deliver` has none, so a test sees the class.
  const error = message.saga ? new Retry({ reason }) : new Reject(reason);
  reported.set(error, { messageId: message.id, part });
  return error;
}

/** Undefined unless the error is from `reportUnreadable` for this message. */
export function unreadablePart(messageId: string, error: unknown): UnreadablePart | undefined {
  const report = error instanceof Error ? reported.get(error) : undefined;
  return report?.messageId === messageId ? report.part : undefined;
}

/** For the response to a push. */
export function unreadableHeaders(part: UnreadablePart | undefined): Record<string, string> {
  return part ? { "hub-unreadable": part } : {};
}
