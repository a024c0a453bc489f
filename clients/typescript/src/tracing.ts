/**
 * Producer and consumer spans, if the application has set up OpenTelemetry.
 *
 * All copies of `@opentelemetry/api` 1.x share their providers and context keys through global symbols. Reading
 * those needs no optional import, for which CommonJS, ESM and bundlers have no common form.
 */

import type {
  Attributes,
  Context,
  ContextManager,
  Span,
  TextMapPropagator,
  TracerProvider,
} from "@opentelemetry/api";

import { currentAttempt, type Attempt } from "./attempt.js";
import type { Schemas } from "./schema.js";

export interface TraceContext {
  traceparent?: string;
  tracestate?: string;
}

type SentMessage = Pick<Schemas["MessageInput"], "target_service" | "topic" | "message_type">;

interface Providers {
  trace?: TracerProvider;
  context?: ContextManager;
  propagation?: TextMapPropagator;
}

const PROVIDERS = Symbol.for("opentelemetry.js.api.1");
const ACTIVE_SPAN = Symbol.for("OpenTelemetry Context Key SPAN");
const SUPPRESS_TRACING = Symbol.for("OpenTelemetry SDK Context Key SUPPRESS_TRACING");
const SPAN_KINDS = { send: 3, process: 4 };
const STATUS_ERROR = 2;
const TRACEPARENT = /^00-(?!0{32})([\da-f]{32})-([\da-f]{16})-([\da-f]{2})$/;

/** That of the active span, or else that of the message being handled. */
export function currentTrace(): TraceContext {
  const span = spanOf(providers().context?.active());
  if (span) {
    const { traceId, spanId, traceFlags, traceState } = span.spanContext();
    const traceparent = `00-${traceId}-${spanId}-${traceFlags.toString(16).padStart(2, "0")}`;
    if (TRACEPARENT.test(traceparent))
      return { traceparent, tracestate: traceState?.serialize() || undefined };
  }

  const { traceparent, tracestate } = currentAttempt.getStore()?.message ?? {};
  return { traceparent, tracestate };
}

/** The span has a destination and a type if all messages share them. A transaction or a saga passes none. */
export function traceSend<T>(messages: SentMessage[], work: () => Promise<T>): Promise<T> {
  const destination = common(messages.map((message) => message.topic ?? message.target_service ?? undefined));
  const attributes = { "hub.message_type": common(messages.map((message) => message.message_type)) };
  return inSpan("send", destination, providers().context?.active(), attributes, work);
}

export function traceProcess<T>({ message, destination }: Attempt, work: () => Promise<T>): Promise<T> {
  const active = providers().context?.active();
  const attributes = { "messaging.message.id": message.id, "hub.message_type": message.type };
  return inSpan("process", destination, active && withRemoteParent(active, message), attributes, work);
}

/** Adds the id to the span of `traceSend`. */
export function recordMessageId(id: string): void {
  spanOf(providers().context?.active())?.setAttribute("messaging.message.id", id);
}

/** An instrumented `node:http` would make a span for each empty poll, and add a second `traceparent`. */
export function untraced<T>(work: () => T): T {
  const { context } = providers();
  return context ? context.with(context.active().setValue(SUPPRESS_TRACING, true), work) : work();
}

/** Not async: what `work` throws at once is thrown at once. */
function inSpan<T>(
  operation: keyof typeof SPAN_KINDS,
  destination: string | undefined,
  parent: Context | undefined,
  extra: Attributes,
  work: () => Promise<T>,
): Promise<T> {
  const { trace, context } = providers();
  if (!trace || !context || !parent) return work();

  const attributes = {
    "messaging.system": "message_hub",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": destination,
    ...extra,
  };
  const name = destination ? `${operation} ${destination}` : operation;
  const span = trace
    .getTracer("message-hub")
    .startSpan(name, { kind: SPAN_KINDS[operation], attributes }, parent);

  function succeed(value: T): T {
    span.end();
    return value;
  }

  // Only the type, because an error's text may quote the content.
  function fail(error: unknown): never {
    span.setAttribute("error.type", error instanceof Error ? error.name : "_OTHER");
    span.setStatus({ code: STATUS_ERROR }).end();
    throw error;
  }

  try {
    return context.with(parent.setValue(ACTIVE_SPAN, span), work).then(succeed, fail);
  } catch (error) {
    fail(error);
  }
}

function withRemoteParent(active: Context, { traceparent = "", tracestate }: TraceContext): Context {
  // The span around `consume` is not the parent of its messages.
  const base = active.deleteValue(ACTIVE_SPAN);
  const carrier: Record<string, string | undefined> = { traceparent, tracestate };
  const extracted = providers().propagation?.extract(base, carrier, {
    keys: Object.keys,
    get: (_, key) => carrier[key],
  });
  if (extracted && spanOf(extracted)) return extracted;

  // The application's propagator may be for another format.
  const [, traceId, spanId, flags] = TRACEPARENT.exec(traceparent) ?? [];
  if (!flags) return base;
  const spanContext = () => ({ traceId, spanId, traceFlags: parseInt(flags, 16), isRemote: true });
  return base.setValue(ACTIVE_SPAN, { spanContext });
}

function common<T>([first, ...others]: T[]): T | undefined {
  return others.every((other) => other === first) ? first : undefined;
}

function spanOf(context: Context | undefined): Span | undefined {
  return context?.getValue(ACTIVE_SPAN) as Span | undefined;
}

function providers(): Providers {
  return (globalThis as { [PROVIDERS]?: Providers })[PROVIDERS] ?? {};
}
