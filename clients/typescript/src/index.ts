/** Send and receive messages through Message Hub. */

export type { ConnectionPool, DatabaseAdapter, TransactionScope } from "./adapter.js";
export type { Outbox, Transaction } from "./batches.js";
export type { ClientOptions, Logger } from "./config.js";
export type { ConsumeOptions } from "./consumer.js";
export { Database, type TransactionOptions } from "./database.js";
export { PostgresDatabase } from "./drivers/pg.js";
export { SQLiteDatabase } from "./drivers/sqlite.js";
export {
  HubError,
  NotAcceptedError,
  ReplyError,
  ReplyTimeoutError,
  RolledBackError,
  UnknownOutcomeError,
} from "./errors.js";
export { Hub, type BatchMessage, type CallOptions, type Registration, type RequestOptions } from "./hub.js";
export { MemoryInbox, type Inbox } from "./inbox.js";
export {
  Reject,
  Retry,
  Snooze,
  type Handler,
  type Message,
  type MessageOptions,
  type SagaContext,
  type ScheduleRun,
} from "./message.js";
export { outgoing, type Outgoing } from "./outgoing.js";
export { Participant, type Branch, type ParticipantSteps } from "./participant.js";
export { NO_TENANT } from "./propagation.js";
export { Receiver, type ReceiverOptions } from "./receiver.js";
export { DroppedReplyError } from "./saga-replies.js";
export { SagaStepCompensated } from "./saga-signals.js";
export type { SagaEnd, SagaOptions, SagaSelector, SignalOptions } from "./sagas.js";
export type { Schemas } from "./schema.js";
export { schemaSql } from "./tables.js";
export type { StandardSchema } from "./validation.js";
