/** What a new message inherits from the code that sends it. */

import { currentAttempt } from "./attempt.js";
import { currentTrace, type TraceContext } from "./tracing.js";

/** It stays out of the body, so a repeat has the same bytes. */
export function inherited(): TraceContext & { correlationId?: string } {
  const id = currentAttempt.getStore()?.message.metadata.correlation_id;
  // PostgreSQL cannot store NUL in the outbox.
  return { ...currentTrace(), correlationId: typeof id === "string" && !id.includes("\0") ? id : undefined };
}

export function inheritedHeaders(): Record<string, string> {
  const { traceparent, tracestate, correlationId } = inherited();
  return {
    ...(traceparent && { traceparent }),
    ...(tracestate && { tracestate }),
    ...(correlationId && { "hub-correlation-id": encodeURIComponent(correlationId) }),
  };
}

/**
 * The body of a message or saga, with its own tenant or else that of the handled message.
 *
 * The hub ignores this field when it compares a repeat. One before 0.5 refuses it, even as null.
 */
export function withTenant<Body extends object>(body: Body & { tenant?: string | null }): Body {
  return { ...body, tenant: body.tenant ?? currentAttempt.getStore()?.message.tenant };
}
