/** One attempt of a call: a request to one node. */

import { startRequest, type Pending } from "./http-client.js";
import { interpret, type AttemptOutcome } from "./responses.js";
import { readToken, type TokenSource } from "./tokens.js";

/** Where a request goes, and as whom. */
export interface Route {
  node: string;
  token: TokenSource;
}

/** What the hub learns about a call besides its body. */
export interface CallContext {
  /** Percent-encoded. */
  idempotency_key: string;
  traceparent?: string;
  tracestate?: string;
  correlation_id?: string;
}

export interface ApiRequest {
  method: string;
  /** Below `/api/v1`. */
  target: string;
  context?: CallContext;
  headers?: Record<string, string>;
  body?: string;
}

/** Throws if the request or the token is malformed, because no retry would help. */
export function startAttempt({ node, token: source }: Route, request: ApiRequest): Pending<AttemptOutcome> {
  const token = readToken(source, node);
  if (typeof token !== "string") return ended(token);

  const { method, target, body } = request;
  const headers = headersOf(request, token);
  const { outcome, cancel } = startRequest({ url: `${node}/api/v1${target}`, method, headers, body });
  return { outcome: outcome.then((response) => interpret(node, response)), cancel };
}

/** An attempt that has needed no request. */
export function ended(outcome: AttemptOutcome): Pending<AttemptOutcome> {
  return { outcome: Promise.resolve(outcome), cancel: () => {} };
}

function headersOf({ context, headers: own }: ApiRequest, token: string): Record<string, string> {
  const headers = { ...own };
  if (token) headers.authorization = `Bearer ${token}`;
  if (context) headers["idempotency-key"] = context.idempotency_key;
  if (context?.traceparent) headers.traceparent = context.traceparent;
  if (context?.tracestate) headers.tracestate = context.tracestate;
  if (context?.correlation_id) headers["hub-correlation-id"] = encodeURIComponent(context.correlation_id);
  return headers;
}
