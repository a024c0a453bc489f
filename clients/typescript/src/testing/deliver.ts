/** Runs a handler without a hub. */

import { randomUUID } from "node:crypto";

import { Attempt } from "../attempt.js";
import { parse, stringify } from "../json.js";
import type { Message, SagaContext } from "../message.js";
import { DROPPED_REPLY } from "../outcome.js";
import type { Receiver } from "../receiver.js";

interface MessageFields extends Partial<Omit<Message, "type" | "content" | "signal" | "saga">> {
  /** `id` and `step` tie a compensation to its action. Default: an action without replies or signals. */
  saga?: Pick<SagaContext, "id" | "step"> & Partial<SagaContext>;
}

/**
 * Resolves to the reply as a caller gets it, or throws the handler's error. Pass an `id` to test a repeat.
 *
 * An unreadable message throws `Retry` in a saga, and otherwise `Reject`.
 */
export async function deliver(
  receiver: Receiver,
  type: string,
  content: unknown,
  { saga, ...fields }: MessageFields = {},
): Promise<unknown> {
  const envelope = {
    id: randomUUID(),
    message_type: type,
    content: parse(stringify(content ?? null)),
    sender_service: "test",
    metadata: {},
    created_at: new Date().toISOString(),
    attempt: 1,
    saga: saga && { ...saga, phase: saga.phase ?? "action", replies: saga.replies ?? {} },
  };
  const attempt = new Attempt(envelope, receiver.handlers.logger);
  Object.assign(attempt.message, fields);

  const reply = await receiver.handlers.runOrThrow(attempt);
  if (reply === DROPPED_REPLY)
    throw new Error("the handler is done, but its reply is not JSON, or over 64 KiB");
  return parse(reply);
}
