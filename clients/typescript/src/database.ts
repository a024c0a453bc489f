/** The SDK's tables in the service's own database: handled and held messages, branches and saga steps. */

import type { Outbox } from "./batches.js";
import type { Hub } from "./hub.js";
import { encodeReply, type Handler, type Message } from "./message.js";
import { runStep } from "./saga-steps.js";
import { DAY_MS } from "./timers.js";

const UPDATED_AT = "updated_at TIMESTAMPTZ NOT NULL DEFAULT CURRENT_TIMESTAMP";

/** The columns of each table. */
export const TABLES = {
  hub_inbox: `${UPDATED_AT}, message_id TEXT PRIMARY KEY, reply TEXT`,
  hub_outbox: `${UPDATED_AT}, message_id TEXT PRIMARY KEY, state TEXT NOT NULL DEFAULT 'committed'`,
  hub_branch: `${UPDATED_AT}, tx_id TEXT, branch_id TEXT, state TEXT NOT NULL, epoch BIGINT NOT NULL,
    deadline TEXT NOT NULL, metadata TEXT NOT NULL, reason TEXT, PRIMARY KEY (tx_id, branch_id)`,
  hub_saga_step: `${UPDATED_AT}, saga_id TEXT, step TEXT, state TEXT NOT NULL, reply TEXT,
    PRIMARY KEY (saga_id, step)`,
};

export type SqlValue = string | number | null;

/** Commits the SDK's records together with the service's own changes. */
export abstract class Database<Connection> {
  /** Commits when `work` ends. An error rolls it back. */
  abstract transaction<T>(work: (connection: Connection) => T | Promise<T>): Promise<T>;

  /** A transaction with messages that are delivered if, and only if, it commits. */
  outbox<T>(hub: Hub, work: (connection: Connection, outbox: Outbox) => T | Promise<T>): Promise<T> {
    return hub.outbox((outbox) =>
      this.transaction(async (connection) => {
        const result = await work(connection, outbox);
        for (const id of await outbox.hold()) {
          // Fails if a check-back came first, and has dropped the message.
          await this.execute(connection, "INSERT INTO hub_outbox (message_id) VALUES (?)", [id]);
        }
        return result;
      }),
    );
  }

  /**
   * Runs a handler in one transaction with the record of its message. A repeat gets the first reply.
   *
   * In a saga, the record is that of the step. So a compensation runs only after its action, and an action
   * never after its compensation. Use it for both handlers.
   */
  once<Content = unknown>(
    handler: (message: Message<Content>, connection: Connection) => unknown,
  ): Handler<Content> {
    return (message) => {
      if (message.saga) return runStep(this, message, message.saga, handler);
      return this.transaction(async (connection): Promise<unknown> => {
        // The update locks the row against a concurrent repeat.
        let [{ reply }] = await this.query<[{ reply: string | null }]>(
          connection,
          `INSERT INTO hub_inbox (message_id) VALUES (?)
           ON CONFLICT (message_id) DO UPDATE SET reply = hub_inbox.reply RETURNING reply`,
          [message.id],
        );
        if (reply === null) {
          reply = encodeReply(message, await handler(message, connection));
          await this.execute(connection, "UPDATE hub_inbox SET reply = ? WHERE message_id = ?", [
            reply,
            message.id,
          ]);
        }
        return JSON.parse(reply);
      });
    };
  }

  /** Deletes old records, except prepared branches. The default outlasts the hub's dead letters. */
  prune({ olderThanDays = 40 } = {}): Promise<void> {
    const cutoff = [new Date(Date.now() - olderThanDays * DAY_MS).toISOString().replace("T", " ")];
    return this.transaction(async (connection) => {
      await this.execute(connection, "DELETE FROM hub_inbox WHERE updated_at < ?", cutoff);
      await this.execute(connection, "DELETE FROM hub_outbox WHERE updated_at < ?", cutoff);
      await this.execute(connection, "DELETE FROM hub_saga_step WHERE updated_at < ?", cutoff);
      await this.execute(
        connection,
        "DELETE FROM hub_branch WHERE updated_at < ? AND state <> 'prepared'",
        cutoff,
      );
    });
  }

  /**
   * `committed` or `aborted`. The row for `aborted` keeps a slow transaction from committing later.
   * @internal
   */
  outboxState(messageId: string): Promise<string> {
    return this.transaction(async (connection) => {
      const [{ state }] = await this.query<[{ state: string }]>(
        connection,
        `INSERT INTO hub_outbox (message_id, state) VALUES (?, 'aborted')
         ON CONFLICT (message_id) DO UPDATE SET state = hub_outbox.state RETURNING state`,
        [messageId],
      );
      return state;
    });
  }

  /** @internal */
  abstract query<Rows extends object[]>(
    connection: Connection,
    sql: string,
    values: SqlValue[],
  ): Rows | Promise<Rows>;

  /** @internal */
  abstract execute(connection: Connection, sql: string, values: SqlValue[]): unknown;
}
