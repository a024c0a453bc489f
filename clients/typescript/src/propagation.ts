/** What a new message inherits from the code that sends it. It stays out of the body, so a repeat has the same bytes. */

import { currentAttempt } from "./attempt.js";
import { currentTrace, type TraceContext } from "./tracing.js";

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
