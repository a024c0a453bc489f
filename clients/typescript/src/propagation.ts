/** What a new message inherits from the code that sends it. */

import { currentAttempt } from "./attempt.js";
import { currentTrace, type TraceContext } from "./tracing.js";

/**
 * As the `tenant` of a handler's send: it has none, instead of that of the handled message.
 *
 * No real tenant has a control character.
 */
export const NO_TENANT = "\0no tenant";

/** It stays out of the body, so a repeat has the same bytes. */
export function inherited(): TraceContext & { correlationId?: string } {
  const id = currentAttempt.getStore()?.message.metadata.correlation_id;
  // PostgreSQL cannot store NUL in the outbox.
  return { ...currentTrace(), correlationId: typeof id === "string" && !id.includes("\0") ? id : undefined };
}

/** The body of a message or saga, with its own tenant or else that of the handled message. */
export function withTenant<Body extends object>(body: Body & { tenant?: string | null }): Body {
  const tenant = body.tenant ?? currentAttempt.getStore()?.message.tenant;
  return { ...body, tenant: tenant === NO_TENANT ? undefined : tenant };
}
