/** Waits for the reply to a message. */

import { warnIfInTransaction } from "./direct-writes.js";
import { describeCause, ReplyError, ReplyTimeoutError } from "./errors.js";
import { stringify } from "./json.js";
import { newKey } from "./keys.js";
import type { Schemas } from "./schema.js";
import { recordMessageId } from "./tracing.js";
import type { Call, Transport } from "./transport.js";
import { validate, type StandardSchema } from "./validation.js";

type Outcome = Schemas["MessageOutcomeView"];

/** Proxies cut a silent connection, often after 30 or 60 seconds. */
export const MAX_WAIT_MS = 25_000;
/** Time for the hub to store a request, before it begins to wait for the reply. */
const ACCEPT_MS = 3000;

/** Repeats a send until its message has ended. Short waits leave time to fail over if a node hangs. */
export async function awaitReply(
  transport: Transport,
  send: Call,
  timeoutMs: number,
  schema?: StandardSchema,
): Promise<unknown> {
  if (!send.idempotencyKey) warnIfInTransaction("/messages", send.body, transport.logger);

  const idempotencyKey = send.idempotencyKey ?? newKey();
  const deadline = performance.now() + timeoutMs;
  let outcome: Outcome | undefined;
  do {
    const leftMs = deadline - performance.now();
    if (outcome && leftMs <= 0) throw new ReplyTimeoutError(outcome);
    const wait = Math.ceil(Math.min(leftMs, timeoutMs / 3, MAX_WAIT_MS) / 1000);
    const call = { ...send, idempotencyKey, waitMs: wait * 1000, timeoutMs: leftMs + ACCEPT_MS };
    try {
      outcome = await transport.run<Outcome>("POST", `/messages?wait=${wait}`, call);
    } catch (cause) {
      throw outcome ? new ReplyTimeoutError(outcome, { cause }) : cause;
    }
  } while (["pending", "delivering", "retrying"].includes(outcome.status));

  recordMessageId(outcome.id);
  const body = outcome.reply?.body;
  if (outcome.status !== "delivered") {
    const cause = body ? stringify(body) : (describeCause(outcome) ?? "no attempt succeeded");
    throw new ReplyError(`the request ended as ${outcome.status}: ${cause}`, outcome);
  }
  if (body === undefined)
    throw new ReplyError(
      "the request was delivered, but its reply was cut off, not JSON, or over 64 KiB",
      outcome,
    );

  const reply = body === "" ? null : body;
  if (!schema) return reply;
  return validate(schema, reply, (fields) => new ReplyError(`the reply is invalid: ${fields}`, outcome));
}
