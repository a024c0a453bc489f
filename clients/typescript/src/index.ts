/** Send and receive messages through Message Hub. */

export type { Outbox, Transaction } from "./batches.js";
export type { ClientOptions, Logger } from "./config.js";
export type { ConsumeOptions } from "./consumer.js";
export { Database } from "./database.js";
export { PostgresDatabase, SQLiteDatabase } from "./drivers.js";
export {
  HubError,
  NotAcceptedError,
  ReplyError,
  ReplyTimeoutError,
  RolledBackError,
  UnknownOutcomeError,
} from "./errors.js";
export { Hub, type CallOptions, type Registration } from "./hub.js";
export { MemoryInbox, type Inbox } from "./inbox.js";
export {
  Reject,
  Retry,
  type Handler,
  type Message,
  type MessageOptions,
  type SagaContext,
  type ScheduleRun,
} from "./message.js";
export { Participant, type Branch, type ParticipantSteps } from "./participant.js";
export { Receiver, type ReceiverOptions } from "./receiver.js";
export type { Schemas } from "./schema.js";
