/** The SDK's tables in the service's own database: handled and held messages, branches and saga steps. */

import { randomUUID } from "node:crypto";

import { timestampAgo, type DatabaseAdapter, type SqlValue, type Work } from "./adapter.js";
import { Attempt, currentAttempt } from "./attempt.js";
import type { Outbox } from "./batches.js";
import { trackDatabase } from "./commits.js";
import { refuseUnknown } from "./config.js";
import { requireHandler } from "./handler-checks.js";
import type { Hub } from "./hub.js";
import type { Handler, Message } from "./message.js";
import { Mutex } from "./mutex.js";
import { onceDatabases, runOnce } from "./once.js";
import type { Participant } from "./participant.js";
import { PoolLimit } from "./pool-limit.js";
import { oldRecords, Pruner, RETENTION_DAYS } from "./pruning.js";
import { runStep } from "./saga-steps.js";
import { Scope, type Hook } from "./scope.js";
import { DAY_MS } from "./timers.js";
import { validateInside, validating } from "./validation.js";
import { warnOnce } from "./warnings.js";

const INSERT_OUTBOX = "INSERT INTO hub_outbox (message_id) VALUES (?)";
const STEPS_KEPT =
  "prune keeps the old steps of sagas, because a stuck saga may still need them: pass { hub } to delete those of ended sagas";
const WRAPPED_TWICE =
  "a handler is wrapped in database.once twice, so it rejects every message outside a saga: remove one";

export interface TransactionOptions<Connection> {
  /**
   * The connection of the transaction to join as a savepoint, or `null` for a transaction of its own.
   * By default, a call joins the transaction whose work awaits it, and is rolled back with that one. So pass
   * `null` in a job that one caller runs for another, or whose promise several callers share.
   */
  within?: Connection | null;
}

/** Commits the SDK's records together with the service's own changes. */
export class Database<Connection> {
  /** @internal */
  readonly participants: Participant<unknown, unknown>[] = [];
  /** SQLite has one writer at a time, and waiting for its lock would block the event loop. */
  private readonly writer: Mutex | undefined;

  /** For an ORM or a driver that has no class of its own. The tables of `schemaSql` must exist. */
  constructor(private readonly adapter: DatabaseAdapter<Connection, unknown>) {
    if (adapter.dialect === "sqlite") this.writer = new Mutex();
    trackDatabase(this);
  }

  /** Commits when `work` ends. An error rolls it back. A nested call joins the outer transaction. */
  async transaction<T>(work: Work<Connection, T>, options: TransactionOptions<Connection> = {}): Promise<T> {
    const outer = await this.findOuter(options);
    if (outer) return options.within ? outer.nest(work) : outer.nestImplicitly(work);
    if (this.writer && (await Scope.awaitsCaller(this.adapter)))
      throw new Error("in SQLite, a second transaction would wait for ever for the one that awaits it");

    const attempt = await Attempt.ofCaller();
    const due: Hook[] = [];
    const begin = () => currentAttempt.run(attempt, () => Scope.begin(this.adapter, work, due));
    try {
      if (this.writer) return await this.writer.run(begin);
      return await (attempt ? this.withPoolLimit(begin) : begin());
    } finally {
      for (const hook of due) await hook();
    }
  }

  /** A transaction with messages that the hub holds, and delivers if, and only if, it commits. */
  async outbox<T>(
    hub: Hub,
    work: (connection: Connection, outbox: Outbox) => T | Promise<T>,
    options: TransactionOptions<Connection> = {},
  ): Promise<T> {
    const outer = await this.findOuter(options);
    const outbox = await hub.openOutbox();
    const workAndHold = async (connection: Connection) => {
      const value = await work(connection, outbox);
      await (outer ? this.holdAtCommit(outer.root, outbox) : this.hold(connection, outbox));
      return value;
    };
    if (outer) return options.within ? outer.nest(workAndHold) : outer.nestImplicitly(workAndHold);

    const result = await this.transaction(workAndHold, { within: null });
    await outbox.confirm();
    return result;
  }

  /**
   * Runs a handler in one transaction with the record of its message. A repeat gets the first reply.
   *
   * In a saga, the record is that of the step. So a compensation runs only after its action or its
   * signal, and an action never after its compensation. Use it for both handlers.
   */
  once<Content = unknown>(
    handler: (message: Message<Content>, connection: Connection) => unknown,
  ): Handler<Content> {
    requireHandler(handler, "receiver.on(type, schema, database.once(async (message, tx) => …))");
    if (onceDatabases.get(handler) === this) warnOnce(console, WRAPPED_TWICE);

    const wrapped: Handler<Content> = async (message) => {
      const attempt = Attempt.of(message);
      attempt?.throwIfAborted();
      if (attempt && message.saga) attempt.hasStepRecord = true;

      const step: typeof handler = attempt ? (...args) => attempt.track(() => handler(...args)) : handler;
      return currentAttempt.run(attempt, () =>
        message.saga ? runStep(this, message, message.saga, step) : runOnce(this, message, handler),
      );
    };

    // The record comes first: neither a repeat nor a compensation with nothing to undo needs its content.
    validateInside.set(wrapped, (schema) => this.once(validating(schema, handler)));
    onceDatabases.set(wrapped, this);
    return wrapped;
  }

  /**
   * Deletes old records, except prepared branches. The default outlasts the hub's dead letters.
   * A saga can be stuck for longer, so its steps are deleted only if `hub` says that it has ended.
   * Compensated and refused steps are kept for 90 more days, so that they outlast the longest wait.
   */
  async prune({
    olderThanDays = RETENTION_DAYS,
    hub,
  }: { olderThanDays?: number; hub?: Hub } = {}): Promise<void> {
    const cutoff = [timestampAgo(olderThanDays * DAY_MS)];
    const oldSteps = await this.transaction(async (connection) => {
      await this.query(connection, "DELETE FROM hub_inbox WHERE updated_at < ?", cutoff);
      await this.query(connection, "DELETE FROM hub_outbox WHERE updated_at < ?", cutoff);
      await this.query(
        connection,
        "DELETE FROM hub_branch WHERE updated_at < ? AND state <> 'prepared'",
        cutoff,
      );

      const { isOld, cutoffs } = oldRecords("hub_saga_step", olderThanDays);
      return this.query(connection, `SELECT 1 FROM hub_saga_step WHERE ${isOld} LIMIT 1`, cutoffs);
    });
    if (oldSteps.length === 0) return;

    if (hub) await new Pruner(this, hub).prune("hub_saga_step", olderThanDays);
    else warnOnce(currentAttempt.getStore()?.logger ?? console, STEPS_KEPT);
  }

  private async findOuter({
    within,
    ...rest
  }: TransactionOptions<Connection>): Promise<Scope<Connection> | undefined> {
    refuseUnknown(rest);
    if (within === undefined) return Scope.toJoin(this.adapter);
    return within === null ? undefined : this.scopeOf(within);
  }

  private async hold(connection: Connection, outbox: Outbox): Promise<void> {
    // Fails if a check-back came first, and has dropped the message.
    for (const id of await outbox.hold()) await this.query(connection, INSERT_OUTBOX, [id]);
  }

  private async holdAtCommit(
    { connection, beforeCommit, afterCommit }: Scope<Connection>,
    outbox: Outbox,
  ): Promise<void> {
    // The row is gone by then if any savepoint around the outbox is rolled back.
    const marker = randomUUID();
    await this.query(connection, INSERT_OUTBOX, [marker]);

    beforeCommit.push(async () => {
      const sql = "DELETE FROM hub_outbox WHERE message_id = ? RETURNING 1";
      if ((await this.query(connection, sql, [marker])).length === 0) return;
      await this.hold(connection, outbox);
      afterCommit.push(() => outbox.confirm());
    });
  }

  /**
   * Begins the transaction of a handler or a participant.
   * @internal
   */
  withPoolLimit<T>(begin: () => Promise<T>): Promise<T> {
    const { pool } = this.adapter;
    const limit = PoolLimit.of(pool);
    // The transactions that have the slots may be waiting for this one, also through a shared queue.
    return limit && !Scope.hasStartedCaller(pool) ? limit.run(begin) : begin();
  }

  /** @internal */
  async hasCommitted(messageId: string): Promise<boolean> {
    const sql = "SELECT 1 FROM hub_outbox WHERE message_id = ? AND state = 'committed'";
    const rows = await this.transaction((connection) => this.query(connection, sql, [messageId]), {
      within: null,
    });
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
  async query<Rows extends object[]>(connection: Connection, sql: string, values: SqlValue[]): Promise<Rows> {
    return (await this.scopeOf(connection).query(sql, values)) as Rows;
  }

  /** @internal */
  scopeOf(connection: Connection): Scope<Connection> {
    const scope = Scope.of(connection);
    if (scope?.adapter !== this.adapter)
      throw new TypeError("the connection is not from a transaction of this database");
    return scope;
  }
}
