/** The SDK's tables in PostgreSQL. Export them from your schema, so that drizzle-kit manages them. */

import { sql } from "drizzle-orm";
import { bigint, index, integer, pgTable, primaryKey, text, timestamp } from "drizzle-orm/pg-core";

const time = (name: string) => timestamp(name, { withTimezone: true });
const writtenAt = (name: string) =>
  time(name)
    .notNull()
    .default(sql`CURRENT_TIMESTAMP`);

export const hubInbox = pgTable("hub_inbox", {
  updatedAt: writtenAt("updated_at"),
  messageId: text("message_id").primaryKey(),
  reply: text("reply"),
});

export const hubOutbox = pgTable("hub_outbox", {
  updatedAt: writtenAt("updated_at"),
  messageId: text("message_id").primaryKey(),
  state: text("state").notNull().default("committed"),
});

export const hubBranch = pgTable(
  "hub_branch",
  {
    updatedAt: writtenAt("updated_at"),
    txId: text("tx_id").notNull(),
    branchId: text("branch_id").notNull(),
    state: text("state").notNull(),
    epoch: bigint("epoch", { mode: "number" }).notNull(),
    deadline: text("deadline").notNull(),
    metadata: text("metadata").notNull(),
    reason: text("reason"),
  },
  (table) => [primaryKey({ name: "hub_branch_pkey", columns: [table.txId, table.branchId] })],
);

export const hubSagaStep = pgTable(
  "hub_saga_step",
  {
    updatedAt: writtenAt("updated_at"),
    sagaId: text("saga_id").notNull(),
    step: text("step").notNull(),
    state: text("state").notNull(),
    reply: text("reply"),
  },
  (table) => [primaryKey({ name: "hub_saga_step_pkey", columns: [table.sagaId, table.step] })],
);

export const hubOutgoing = pgTable(
  "hub_outgoing",
  {
    id: bigint("id", { mode: "number" }).primaryKey().generatedByDefaultAsIdentity(),
    idempotencyKey: text("idempotency_key")
      .notNull()
      .default(sql`gen_random_uuid()`),
    createdAt: writtenAt("created_at"),
    message: text("message").notNull(),
    traceparent: text("traceparent"),
    tracestate: text("tracestate"),
    correlationId: text("correlation_id"),
    status: text("status").notNull().default("pending"),
    attempts: integer("attempts").notNull().default(0),
    lastError: text("last_error"),
    retryAt: time("retry_at"),
    blockedKey: text("blocked_key"),
  },
  (table) => [
    index("hub_outgoing_pending")
      .on(table.id)
      .where(sql`status = 'pending'`),
    index("hub_outgoing_refused")
      .on(table.retryAt)
      .where(sql`status = 'refused'`),
    index("hub_outgoing_blocked")
      .on(table.blockedKey, table.status, table.id)
      .where(sql`blocked_key IS NOT NULL`),
  ],
);
