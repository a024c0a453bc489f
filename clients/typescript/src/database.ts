/** The SDK's tables in the service's own database: handled and held messages, branches and saga steps. */

import { randomUUID } from "node:crypto";

import type { Outbox } from "./batches.js";
import type { Hub } from "./hub.js";
import { Reject, type Handler, type Message } from "./message.js";
import { awaitResult, encodeReply } from "./outcome.js";
import { runStep } from "./saga-steps.js";
import { Scope } from "./scope.js";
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

const INSERT_OUTBOX = "INSERT INTO hub_outbox (message_id) VALUES (?)";
const COMMITTED_EARLY =
  "an earlier attempt committed by itself, and did not finish: check its work, and delete its row in hub_inbox before a replay";

export type SqlValue = string | number | null;

/** Commits the SDK's records together with the service's own changes. */
export abstract class Database<Connection> {
  /** Commits when `work` ends. An error rolls it back. A nested call joins the outer transaction. */
  abstract transaction<T>(work: (connection: Connection) => T | Promise<T>): Promise<T>;

  /** A transaction with messages that are delivered if, and only if, it commits. */
  async outbox<T>(hub: Hub, work: (connection: Connection, outbox: Outbox) => T | Promise<T>): Promise<T> {
    const outbox = await hub.openOutbox();
    const outer = Scope.of<Connection>(this);
    const result = await this.transaction(async (connection) => {
      const value = await work(connection, outbox);
      await (outer ? this.holdAtCommit(outer.root, outbox) : this.hold(connection, outbox));
      return value;
    });

    if (!outer) await outbox.confirm();
    return result;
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
           ON CONFLICT (message_id) DO UPDATE SET reply = coalesce(hub_inbox.reply, '') RETURNING reply`,
          [message.id],
        );
        if (reply === "") throw new Reject(COMMITTED_EARLY);
        if (reply === null) {
          reply = encodeReply(message, await awaitResult(handler(message, connection)));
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

  private async hold(connection: Connection, outbox: Outbox): Promise<void> {
    // Fails if a check-back came first, and has dropped the message.
    for (const id of await outbox.hold()) await this.execute(connection, INSERT_OUTBOX, [id]);
  }

  private async holdAtCommit(
    { connection, beforeCommit, afterCommit }: Scope<Connection>,
    outbox: Outbox,
  ): Promise<void> {
    // The row is gone by then if any savepoint around the outbox is rolled back.
    const marker = randomUUID();
    await this.execute(connection, INSERT_OUTBOX, [marker]);

    beforeCommit.push(async () => {
      const sql = "DELETE FROM hub_outbox WHERE message_id = ? RETURNING 1";
      if ((await this.query(connection, sql, [marker])).length === 0) return;
      await this.hold(connection, outbox);
      afterCommit.push(() => outbox.confirm());
    });
  }

  /** @internal */
  async hasCommitted(messageId: string): Promise<boolean> {
    const sql = "SELECT 1 FROM hub_outbox WHERE message_id = ? AND state = 'committed'";
    const rows = await this.transaction((connection) => this.query(connection, sql, [messageId]));
    return rows.length > 0;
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
