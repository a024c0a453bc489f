/** What a response, or the lack of one, says about an attempt. No I/O. */

import { codes, type Problem } from "../errors.js";
import { parse } from "../json.js";
import type { HttpResponse, NoResponse } from "./http-client.js";

/** The codes of errors about a node's certificate. */
const UNTRUSTED = /CERT|UNABLE_TO_VERIFY/;

export interface Success<T = unknown> {
  result: T;
  /** Whether an earlier request with the same key had made the result. */
  isRepeat: boolean;
}

export interface FailedAttempt {
  problem: Problem;
  mayHaveSucceeded: boolean;
  /** Absent if a retry would not help. */
  retryAfterMs?: number;
  /** What the token function or file threw. */
  tokenError?: Error;
}

export type AttemptOutcome = Success | FailedAttempt;

export function interpret(node: string, response: HttpResponse | NoResponse): AttemptOutcome {
  if ("error" in response) return noResponse(node, response);

  const { status, headers, text } = response;
  const body = parseObject(text);
  if (status === 204 || (status >= 200 && status < 300 && body))
    return { result: body, isRepeat: headers["idempotent-replayed"] === "true" };
  return refusal(node, status, body, Number(headers["retry-after"]) * 1000 || 0);
}

export function noResponse(node: string, { error, wasConnected }: NoResponse): FailedAttempt {
  const isUntrusted = UNTRUSTED.test(error.code ?? "");
  const problem = {
    detail: `no response from ${new URL(node).origin}: ${error.message || error.code}`,
    cure: isUntrusted
      ? "If the nodes use your own certificate authority, name it in NODE_EXTRA_CA_CERTS."
      : "Check that the hub runs, and that MESSAGE_HUB_URL names its nodes.",
  };
  return { problem, mayHaveSucceeded: wasConnected && !isUntrusted, retryAfterMs: 0 };
}

/** `retryAfterMs` counts unless the body names a time. */
export function refusal(node: string, status: number, body: Problem = {}, retryAfterMs = 0): FailedAttempt {
  const isFromHub = String(body.code).startsWith("HUB-");
  const problem = isFromHub ? body : foreignProblem(node, status);
  const mayHaveSucceeded =
    problem.outcome === "unknown" ||
    problem.code === codes.keyInProgress ||
    // A proxy does not know what the node did.
    (status >= 500 && !(isFromHub && status === 503));
  // An atomic batch gets 422 for a full backlog, too.
  const isTransient = [408, 429, 503].includes(status) || (status === 422 && Boolean(problem.retry_after_ms));
  if (!mayHaveSucceeded && !isTransient) return { problem, mayHaveSucceeded };
  return { problem, mayHaveSucceeded, retryAfterMs: problem.retry_after_ms ?? retryAfterMs };
}

export function foreignProblem(node: string, status: number): Problem {
  return { status, detail: `${new URL(node).origin} responded with ${status}, but not like a Message Hub` };
}

function parseObject(text: string): object | undefined {
  try {
    const value = parse(text);
    return typeof value === "object" && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}
