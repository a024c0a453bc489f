/** The request that carries several sends, and what its response means for each. No I/O. */

import type { Problem } from "../errors.js";
import type { ApiRequest } from "./requests.js";
import { foreignProblem, refusal, type AttemptOutcome, type FailedAttempt } from "./responses.js";

const MAX_MESSAGES = 500;
/** Proxies often refuse 1 MB. */
const MAX_BYTES = 512 << 10;
/** A larger message goes alone. */
const MAX_MESSAGE_BYTES = 128 << 10;
const EMPTY_BYTES = mergedBody([]).length;

/** The JSON of one send. */
export interface Part {
  message: string;
  context: string;
  /** With the two commas. */
  bytes: number;
}

/** Returns nothing for a send that is too large to share a request. */
export function toPart({ body: message = "", context: values }: ApiRequest): Part | undefined {
  // Spares counting the bytes of a long text.
  if (message.length > MAX_MESSAGE_BYTES) return undefined;

  const context = JSON.stringify(values);
  const bytes = Buffer.byteLength(message) + Buffer.byteLength(context) + 2;
  return bytes > MAX_MESSAGE_BYTES ? undefined : { message, context, bytes };
}

/** The first of the sends, as many as fit into one request, and at most `limit`. */
export function firstThatFit<Send extends { part: Part }>(sends: Iterable<Send>, limit: number): Send[] {
  const taken: Send[] = [];
  let bytes = EMPTY_BYTES;
  for (const send of sends) {
    bytes += send.part.bytes;
    if (taken.length === Math.min(limit, MAX_MESSAGES) || bytes > MAX_BYTES) break;
    taken.push(send);
  }
  return taken;
}

export function mergedRequest(parts: Part[]): ApiRequest {
  return { method: "POST", target: "/messages/batch?independent=true", body: mergedBody(parts) };
}

function mergedBody(parts: Part[]): string {
  const messages = parts.map(({ message }) => message).join();
  const contexts = parts.map(({ context }) => context).join();
  return `{"messages":[${messages}],"contexts":[${contexts}]}`;
}

/**
 * The outcome of each of `count` sends.
 *
 * Returns nothing if each must be repeated alone: a proxy may have refused one message, or the size.
 */
export function splitOutcome(
  node: string,
  whole: AttemptOutcome,
  count: number,
): AttemptOutcome[] | undefined {
  const forAll = (outcome: AttemptOutcome) => new Array<AttemptOutcome>(count).fill(outcome);
  if (!("result" in whole)) return isFinalRefusal(whole) ? undefined : forAll(whole);

  const results = (whole.result as { results?: unknown } | undefined)?.results;
  if (!Array.isArray(results) || results.length !== count) return forAll(notFromHub(node));
  return results.map((item) => itemOutcome(node, item));
}

function isFinalRefusal({ problem: { status = 0 }, retryAfterMs }: FailedAttempt): boolean {
  return status >= 400 && status < 500 && retryAfterMs === undefined;
}

function itemOutcome(node: string, item: unknown): AttemptOutcome {
  const { code, status, id, replayed } = (item ?? {}) as Problem & { id?: string; replayed?: boolean };
  if (code && status) return refusal(node, status, item as Problem);
  return id ? { result: item, isRepeat: replayed === true } : notFromHub(node);
}

function notFromHub(node: string): FailedAttempt {
  return { problem: foreignProblem(node, 200), mayHaveSucceeded: true, retryAfterMs: 0 };
}
