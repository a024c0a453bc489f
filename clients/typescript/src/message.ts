/** A message as its sender and its handler see it, and what a handler can answer. */

import { guardEnd, guardReplies } from "./saga-replies.js";
import type { Schemas } from "./schema.js";

/** The optional fields of a message. */
export interface MessageOptions {
  idempotencyKey?: string;
  orderingKey?: string;
  /** Whom the message is for, such as a customer. Default in a handler: that of its message, unless `NO_TENANT`. */
  tenant?: string;
  metadata?: Record<string, unknown>;
  priority?: number;
  delaySeconds?: number;
  deliverAt?: Date | string;
  ttlSeconds?: number;
  expiresAt?: Date | string;
  maxRetries?: number;
  keepReply?: boolean;
}

/** The step of a saga that a message does or undoes. Reading a reply in `dropped_replies` throws. */
export type SagaContext = Omit<Schemas["SagaContext"], "signals"> & {
  /** The values of the signals that have come, by step. */
  signals: Record<string, unknown>;
};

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
  /** How often a handler has snoozed it; absent for 0. */
  snoozes?: number;
  /** Of a saga's step or end message. It stays the same even if a restored hub sends that under another `id`. */
  idempotencyKey?: string;
  orderingKey?: string;
  tenant?: string;
  topic?: string;
  publicationId?: string;
  traceparent?: string;
  tracestate?: string;
  saga?: SagaContext;
  schedule?: ScheduleRun;
  /** Aborts when the handler times out, is cut off by a shutdown, loses its lease, or holds up its saga. */
  signal: AbortSignal;
}

/** Its result is the reply. */
export type Handler<Content = unknown> = (message: Message<Content>) => unknown;

/**
 * Throw it to get the message again: in `afterSeconds`, or after the service's backoff.
 *
 * With push, a delay pauses the whole instance. With `onlyThis`, other messages go on, as with pull.
 */
export class Retry extends Error {
  override name = "Retry";
  readonly afterSeconds: number | undefined;
  readonly onlyThis: boolean;

  constructor(options: { reason?: string; afterSeconds?: number; onlyThis?: boolean } = {}) {
    if (typeof options !== "object") throw new TypeError("write new Retry({ reason, afterSeconds })");
    if (Number.isNaN(Number(options.afterSeconds ?? 0))) throw new TypeError("afterSeconds must be a number");
    if (options.onlyThis && typeof options.afterSeconds !== "number")
      throw new TypeError("onlyThis needs a delay: new Retry({ afterSeconds: 60, onlyThis: true })");

    super(options.reason ?? "the handler asked for a retry");
    this.afterSeconds = options.afterSeconds;
    this.onlyThis = options.onlyThis ?? false;
  }
}

/** Throw it to get the message again in `afterSeconds`, without using a retry. Other messages go on. */
export class Snooze extends Retry {
  override name = "Snooze";
  declare readonly afterSeconds: number;

  constructor(options: { afterSeconds: number; reason?: string }) {
    if (typeof options?.afterSeconds !== "number")
      throw new TypeError("Snooze needs a delay: new Snooze({ afterSeconds: 60 })");

    const { afterSeconds, reason = "the handler snoozed the message" } = options;
    super({ afterSeconds, reason, onlyThis: true });
  }
}

/** Throw it with a reason to make the message a dead letter, or to say no in a transaction or saga. */
export class Reject extends Error {
  override name = "Reject";
}

export type Envelope = Omit<Schemas["ReceivedMessage"], "lease_until" | "target_service"> & {
  target_service?: string;
};

export function fromEnvelope(envelope: Envelope): Omit<Message, "signal"> {
  const { saga, schedule, idempotency_key: key } = envelope;
  return {
    id: envelope.id,
    type: envelope.message_type,
    content: guardEnd(envelope.content),
    sender: envelope.sender_service,
    metadata: envelope.metadata,
    createdAt: new Date(envelope.created_at),
    attempt: envelope.attempt,
    snoozes: envelope.snoozes || undefined,
    idempotencyKey: key && key !== envelope.id ? key : undefined,
    orderingKey: envelope.ordering_key ?? undefined,
    tenant: envelope.tenant ?? undefined,
    topic: envelope.topic ?? undefined,
    publicationId: envelope.publication_id ?? undefined,
    traceparent: envelope.traceparent ?? undefined,
    tracestate: envelope.tracestate ?? undefined,
    saga: saga
      ? { ...saga, replies: guardReplies(saga.replies, saga.dropped_replies), signals: saga.signals ?? {} }
      : undefined,
    schedule: schedule ? { name: schedule.name, scheduledAt: new Date(schedule.scheduled_at) } : undefined,
  };
}
