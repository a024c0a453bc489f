/** A message as its sender and its handler see it, and what a handler can answer. */

import type { Schemas } from "./schema.js";

/** The optional fields of a message. */
export interface MessageOptions {
  idempotencyKey?: string;
  orderingKey?: string;
  metadata?: Record<string, unknown>;
  priority?: number;
  delaySeconds?: number;
  deliverAt?: Date | string;
  ttlSeconds?: number;
  expiresAt?: Date | string;
  maxRetries?: number;
  keepReply?: boolean;
}

/** The step of a saga that a message does or undoes. */
export type SagaContext = Schemas["SagaContext"];

/** The run that has sent a message. */
export interface ScheduleRun {
  name: string;
  scheduledAt: Date;
}

/** A delivered message. Each attempt has the same `id`. */
export interface Message<Content = unknown> {
  id: string;
  type: string;
  content: Content;
  sender: string;
  metadata: Record<string, unknown>;
  createdAt: Date;
  attempt: number;
  orderingKey?: string;
  topic?: string;
  publicationId?: string;
  traceparent?: string;
  saga?: SagaContext;
  schedule?: ScheduleRun;
  /** Aborts when a consumer shuts down and returns the message to the hub. */
  signal: AbortSignal;
}

/** Its result is the reply. */
export type Handler<Content = unknown> = (message: Message<Content>) => unknown;

/** Throw it to get the message again: in `afterSeconds`, or after the service's backoff. */
export class Retry extends Error {
  override name = "Retry";
  readonly afterSeconds: number | undefined;

  constructor(options: { reason?: string; afterSeconds?: number } = {}) {
    if (typeof options !== "object") throw new TypeError("write new Retry({ reason, afterSeconds })");
    super(options.reason ?? "the handler asked for a retry");
    this.afterSeconds = options.afterSeconds;
  }
}

/** Throw it with a reason to make the message a dead letter, or to say no in a transaction or saga. */
export class Reject extends Error {
  override name = "Reject";
}

export type Recipient = { target_service: string } | { topic: string };
export type Envelope = Omit<Schemas["ReceivedMessage"], "lease_until" | "target_service">;

/** The body of a send. The hub refuses an option that it does not know. */
export function toInput(
  sender: string,
  recipient: Recipient,
  type: string,
  content: unknown,
  options: MessageOptions,
): object {
  // Sorted, because a repeat must have the same bytes.
  const fields = (Object.keys(options) as (keyof MessageOptions)[])
    .sort()
    .map((name) => [name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`), options[name]] as const);
  return { sender_service: sender, ...recipient, message_type: type, content, ...Object.fromEntries(fields) };
}

export function fromEnvelope(
  envelope: Envelope,
  signal: AbortSignal = new AbortController().signal,
): Message {
  const { schedule } = envelope;
  return {
    id: envelope.id,
    type: envelope.message_type,
    content: envelope.content,
    sender: envelope.sender_service,
    metadata: envelope.metadata,
    createdAt: new Date(envelope.created_at),
    attempt: envelope.attempt,
    orderingKey: envelope.ordering_key ?? undefined,
    topic: envelope.topic ?? undefined,
    publicationId: envelope.publication_id ?? undefined,
    traceparent: envelope.traceparent ?? undefined,
    saga: envelope.saga ?? undefined,
    schedule: schedule ? { name: schedule.name, scheduledAt: new Date(schedule.scheduled_at) } : undefined,
    signal,
  };
}

export const NO_REPLY = "null";

/** A handler may return `Retry` or `Reject` instead of throwing it. */
export function throwIfError(result: unknown): void {
  if (result instanceof Error) throw result;
}

export function requireSuccess(message: Message, result: unknown): void {
  throwIfError(result);
  // A handler that returns after the abort may have skipped its work.
  message.signal.throwIfAborted();
}

export function encodeReply(message: Message, result: unknown): string {
  requireSuccess(message, result);
  return JSON.stringify(result) ?? NO_REPLY;
}

/** What the hub stores about a failure. The sender can read it, so the details of a bug stay in the log. */
export function failureReason(error: unknown): string {
  if (error instanceof Reject || error instanceof Retry) return error.message;
  return `the handler threw ${error instanceof Error ? error.name : "an error"}`;
}
