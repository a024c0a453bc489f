/** Decides how a handler has ended, for push and pull. */

import { AbortedError, currentAttempt, type Attempt } from "./attempt.js";
import type { Logger } from "./config.js";
import { isError, isLazy, isThenable, NotAwaitedError, stringify } from "./json.js";
import { Reject, Retry, Snooze, type Message } from "./message.js";
import { describeOrigin } from "./origin.js";
import { DroppedReplyError } from "./saga-replies.js";
import { unreadablePart, type UnreadablePart } from "./unreadable.js";

export const NO_REPLY = "null";
/** What an inbox records for a reply that the hub cannot take. Both SDKs read it. */
export const DROPPED_REPLY = '{"hub_reply_dropped":true}';

const MAX_REPLY_BYTES = 64 << 10;
/** As in `{ results: await Promise.allSettled(…) }`. */
const ERROR_DEPTH = 2;
const MAX_REASON_CHARS = 1024;
const MAX_DELAY_SECONDS = 43_200;

/** The result of a handler with `once` is checked twice. */
const warnedOfRejection = new WeakSet<Attempt>();

/** What the hub is told. The sender can read it, so the details of a bug stay in the log. */
export interface Failure {
  kind: "rejected" | "retry" | "error";
  reason: string;
  /** Without it, the service's backoff applies. */
  delaySeconds?: number;
  /** Whether the instance takes other messages during the delay. */
  onlyThis?: boolean;
  /** Whether the delay uses no retry. */
  snooze?: boolean;
  /** The hub acts on this instead of `kind`. */
  unreadable?: UnreadablePart;
}

/** The reply as JSON, or the failure. */
export type Outcome = string | Failure;

/** Logs what the handler has not asked for. */
export function classify(id: string, error: unknown, logger: Logger): Failure {
  const reason = failureReason(error);
  const unreadable = unreadablePart(id, error);
  if (error instanceof Reject) return { kind: "rejected", reason, unreadable };
  if (error instanceof AbortedError) {
    logger.warn(`${id} is not done: ${reason}`);
    if (!error.isCutOff) return { kind: "error", reason };
  }
  if (error instanceof Snooze) {
    const delaySeconds = Math.ceil(Math.min(Math.max(error.afterSeconds, 1), MAX_DELAY_SECONDS));
    return { kind: "retry", reason, delaySeconds, snooze: true };
  }
  if (error instanceof Retry) {
    const after = error.afterSeconds;
    return {
      kind: "retry",
      reason,
      unreadable,
      delaySeconds: after && Math.ceil(Math.min(Math.max(after, 0), MAX_DELAY_SECONDS)),
      onlyThis: error.onlyThis,
    };
  }

  logger.error(`the handler of ${id} failed`, error);
  return { kind: "error", reason };
}

export function failureReason(error: unknown): string {
  const isIntended = error instanceof Reject || error instanceof Retry;
  const reason = isIntended ? error.message : `the handler threw ${describeOrigin(error)}`;
  return reason.slice(0, MAX_REASON_CHARS).replace(/[\0\p{Surrogate}]/gu, "");
}

/** Awaits what a function has returned, even `items.map(async …)` without `Promise.all`. */
export async function awaitResult(returned: unknown): Promise<unknown> {
  const result: unknown = await returned;
  return Array.isArray(result) && result.some(isThenable) ? Promise.all(result) : result;
}

/** Throws if a function has returned an error, or work that is still to be done. */
export function requireDone(result: unknown): void {
  // A `Reject` is final, so other errors go first.
  const errors = errorsIn(result, ERROR_DEPTH);
  const failure = errors.find((error) => !(error instanceof Reject)) ?? errors[0];
  if (failure) throw failure;

  if (isErrorClass(result))
    throw new TypeError(`the function returned the class ${result.name}: throw an instance`);
  if (isLazy(result)) throw new TypeError("the function returned a generator or iterator: run it to its end");
  if (hasRejection(result, ERROR_DEPTH)) warnOfRejection();
}

function errorsIn(value: unknown, depth: number): Error[] {
  if (isError(value)) return [value];
  if (depth === 0) return [];
  if (Array.isArray(value)) return value.flatMap((item) => rejectionOf(item) ?? errorsIn(item, depth - 1));
  return isPlainObject(value) ? Object.values(value).flatMap((item) => errorsIn(item, depth - 1)) : [];
}

/** The error in a result of `Promise.allSettled`. With any other reason, the item may be an ordinary reply. */
function rejectionOf(item: unknown): Error | undefined {
  return isPlainObject(item) && item.status === "rejected" && isError(item.reason) ? item.reason : undefined;
}

/** Whether it has an item of exactly the shape that `Promise.allSettled` gives a rejection. */
function hasRejection(value: unknown, depth: number): boolean {
  const isRejection = (item: unknown) =>
    isPlainObject(item) && item.status === "rejected" && Object.keys(item).join() === "status,reason";

  if (depth === 0) return false;
  if (Array.isArray(value)) return value.some((item) => isRejection(item) || hasRejection(item, depth - 1));
  return isPlainObject(value) && Object.values(value).some((item) => hasRejection(item, depth - 1));
}

/** A failure would repeat the work of a handler that has written such a reply itself. */
function warnOfRejection(): void {
  const attempt = currentAttempt.getStore();
  if (attempt && warnedOfRejection.has(attempt)) return;
  if (attempt) warnedOfRejection.add(attempt);

  (attempt?.logger ?? console).warn(
    `${attempt?.message.id ?? "a participant's step"} counts as done, but its result looks like a rejection from Promise.allSettled: throw if a part has failed, or add a field to an item that is a reply`,
  );
}

function isErrorClass(value: unknown): value is ErrorConstructor {
  return typeof value === "function" && (value === Error || value.prototype instanceof Error);
}

function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value?.constructor?.name === "Object";
}

/** The result as JSON. One that cannot be sent is dropped, because a failure would repeat the work. */
export function encodeReply(message: Message, result: unknown, maxBytes = MAX_REPLY_BYTES): string {
  requireDone(result);
  let cause = "it is over 64 KiB";
  try {
    const reply = stringify(result ?? null);
    if (Buffer.byteLength(reply) <= maxBytes) return reply;
  } catch (error) {
    if (error instanceof NotAwaitedError || error instanceof DroppedReplyError) throw error;
    cause = String(error);
  }

  const logger = currentAttempt.getStore()?.logger ?? console;
  logger.warn(`${message.id} is done, but its reply is dropped: ${cause}`);
  return DROPPED_REPLY;
}
