/** The synchronous drivers of SQLite. */

import type { DatabaseAdapter, SqlValue } from "../adapter.js";
import { Database } from "../database.js";
import { Scope } from "../scope.js";
import { schemaSql } from "../tables.js";
import { settledWithin, sleep } from "../timers.js";
import { intercept, withinTransaction, type GuardScope, type Method, type Wrapper } from "./guards.js";
import { isRead } from "./sqlite-reads.js";
import {
  checkFirstStep,
  guardUnknownStatements,
  markKnown,
  type StatementCall,
  type StatementGuard,
} from "./sqlite-statements.js";

/** The iterator that holds up a rollback may itself be waiting for the next transaction. */
const MAX_ROLLBACK_WAIT_MS = 5000;
const BUSY_TIMEOUT_MS = 5000;
const RETRY_MS = 10;
const READ_ONLY = "readonly database";
const ENDED = "the transaction has ended, or has not begun";
const OUTSIDER =
  "this write would become part of another caller's transaction, and be rolled back with it: run it in database.transaction";
const LEFTOVER =
  "the transaction that started this code has ended, so a retry would repeat this write. If it is independent, run it in database.transaction with { within: null }";
const UNDONE =
  "a rollback has undone a write that did not use the transaction's `db`. If that was another caller's job, it is lost: run such jobs in database.transaction with { within: null }, and write your own through `db`";

export interface SQLiteConnection {
  /** `node:sqlite` calls it `isTransaction`. */
  inTransaction?: boolean;
  isTransaction?: boolean;
  exec(sql: string): unknown;
  prepare(sql: string): { all(...values: unknown[]): unknown[]; run(...values: unknown[]): unknown };
}

type Methods = { exec: Method; prepare: Method; pragma?: Method };
type Rows = Iterator<unknown>;

/**
 * SQLite through a connection of `node:sqlite`, `better-sqlite3` or `libsql`. While a transaction is open,
 * the connection refuses the writes of other callers, which would become part of it.
 */
export class SQLiteDatabase<Connection extends SQLiteConnection> extends Database<Connection> {
  constructor(connection: Connection) {
    // A relay writes to the same file, and by default `node:sqlite` fails at once instead of waiting for it.
    const [busy] = connection.prepare("PRAGMA busy_timeout").all() as { timeout: number | bigint }[];
    if (!busy?.timeout) connection.exec(`PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS}`);

    // A vote must survive a power cut, and some drivers do not sync the write-ahead log by default.
    connection.exec("PRAGMA synchronous = FULL");
    connection.exec(schemaSql("sqlite"));
    super(new SQLiteAdapter(connection));
  }
}

/** Runs one transaction at a time on a connection that the application uses, too. */
class SQLiteAdapter<Connection extends SQLiteConnection>
  implements DatabaseAdapter<Connection>, StatementGuard
{
  readonly dialect = "sqlite";
  readonly query = querySQLite;
  /** A view of the connection that refuses nothing. */
  readonly #unrestricted: Connection;
  /** The unknown statements that only read, or belong to another connection. */
  readonly #harmless = new WeakSet<object>();
  /** Those whose last call has failed, because it would have written. */
  readonly #refused = new WeakSet<object>();
  #transaction: Transaction | undefined;

  constructor(private readonly connection: Connection) {
    this.#unrestricted = originalView(connection);
    this.#restrict(connection);
    guardUnknownStatements(this.#unrestricted.prepare("SELECT 1"), this);
  }

  async transaction<T>(work: (raw: Connection) => Promise<T>): Promise<T> {
    const transaction = new Transaction(this.#unrestricted);
    this.#transaction = transaction;

    try {
      const value = await work(this.#unrestricted);
      transaction.commit();
      return value;
    } catch (error) {
      await transaction.rollBack().catch((cause: unknown) => {
        throw new AggregateError([error], "the transaction failed, and so did its rollback", { cause });
      });
      throw error;
    }
  }

  guard(connection: Connection, scope: GuardScope): Connection {
    const checked: Wrapper = (method, ...args) => this.#use(scope).run(() => method(...args));

    return intercept(connection, {
      exec: (exec, sql, ...rest) => checked(exec, withinTransaction(String(sql)), ...rest),
      pragma: checked,
      prepare: (prepare, sql, ...rest) => {
        const statement = prepare(withinTransaction(String(sql)), ...rest) as object;
        return intercept(statement, {
          run: checked,
          get: checked,
          all: checked,
          iterate: (iterate, ...args) => {
            const rows = this.#use(scope).track(iterate(...args) as Rows);
            return isRead(String(sql)) ? rows : checkFirstStep(rows, checked);
          },
        });
      },
    });
  }

  runUnknown(call: StatementCall, run: () => unknown): unknown {
    if (this.#harmless.has(call.statement)) return run();

    let transaction: Transaction | undefined;
    try {
      transaction = this.#admit();
    } catch (refusal) {
      return this.#runUnlessWrite(call, run, refusal);
    }

    if (this.#refused.delete(call.statement) && call.method === "get") this.#rebind(call);
    if (call.method === "run") Scope.aroundCaller(this)?.warnOnRollback(UNDONE);
    return transaction ? transaction.run(run) : run();
  }

  #runUnlessWrite({ statement, method }: StatementCall, run: () => unknown, refusal: unknown): unknown {
    // Only better-sqlite3 shows the connection of a statement. For the others, SQLite itself must tell.
    const { database, source } = statement as { database?: object; source?: string };
    if (database && source) {
      if (database === this.connection && !isRead(source)) throw refusal;
      return run();
    }

    try {
      const result = this.#readOnly(run);
      // The pragma makes SQLite prepare all statements again, so it is not repeated for this one.
      if (method !== "iterate") this.#harmless.add(statement);
      return result;
    } catch (error) {
      if (!String(error).includes(READ_ONLY)) throw error;
      this.#refused.add(statement);
      throw refusal;
    }
  }

  /** After an error, libsql's `get` keeps the values of the failed call. Its `run` replaces them. */
  #rebind({ statement, args }: StatementCall): void {
    try {
      this.#readOnly(() => (statement as { run: Method }).run(...args));
    } catch (error) {
      if (!String(error).includes(READ_ONLY)) throw error;
    }
  }

  #readOnly(run: () => unknown): unknown {
    try {
      this.#unrestricted.exec("PRAGMA query_only = ON");
    } catch {
      // The connection is closed, so nothing can write to it.
      return run();
    }

    try {
      return run();
    } finally {
      this.#unrestricted.exec("PRAGMA query_only = OFF");
    }
  }

  /** Changes the application's own object. */
  #restrict(connection: Connection): void {
    const { exec, prepare, pragma } = this.#unrestricted as unknown as Methods;

    const restricted: Methods = {
      exec: (sql, ...rest) => {
        const run = (text: unknown) => {
          const result = exec(text, ...rest);
          return result === this.#unrestricted ? connection : result;
        };
        if (isRead(String(sql))) return run(sql);

        const transaction = this.#admitWrite();
        return transaction ? transaction.run(() => run(withinTransaction(String(sql)))) : run(sql);
      },
      prepare: (sql, ...rest) => this.#restrictStatement(prepare(sql, ...rest) as object, String(sql)),
    };

    // That of better-sqlite3 does not call `prepare`.
    if (pragma) {
      restricted.pragma = (source, ...rest) => {
        if (!isRead(`PRAGMA ${String(source)}`)) this.#admitWrite();
        return pragma(source, ...rest);
      };
    }
    Object.assign(connection, restricted);
  }

  #restrictStatement(statement: object, sql: string): object {
    const tracked: Wrapper = (iterate, ...args) => {
      const rows = iterate(...args) as Rows;
      return Scope.isOpenAroundCaller(this) ? this.#transaction?.track(rows) : rows;
    };
    if (isRead(sql)) return intercept(statement, { iterate: tracked });

    const substitute = withinTransaction(sql);
    const checked: Wrapper = (method, ...args) => {
      const transaction = this.#admitWrite();
      if (!transaction) return method(...args);
      return transaction.run(() =>
        substitute === sql ? method(...args) : this.#unrestricted.prepare(substitute).run(),
      );
    };

    return intercept(statement, {
      run: checked,
      get: checked,
      all: checked,
      iterate: (iterate, ...args) => {
        this.#admitWrite();
        return checkFirstStep(tracked(iterate, ...args) as Rows, checked);
      },
    });
  }

  /** A write that the transaction has started may be another caller's job, which nothing shows. */
  #admitWrite(): Transaction | undefined {
    const transaction = this.#admit();
    Scope.aroundCaller(this)?.warnOnRollback(UNDONE);
    return transaction;
  }

  /** The caller's transaction, if it has one. Throws if a write would end up anywhere else. */
  #admit(): Transaction | undefined {
    const scope = Scope.aroundCaller(this);
    if (scope && !scope.isOpen) throw new Error(LEFTOVER);
    if (scope) return this.#use(scope);

    if (this.#transaction?.holdsConnection) throw new Error(OUTSIDER);
    return undefined;
  }

  #use(scope: GuardScope): Transaction {
    scope.use();
    if (!this.#transaction?.isUsable) throw new Error(ENDED);
    return this.#transaction;
  }
}

/** From BEGIN until the COMMIT or ROLLBACK has succeeded. */
class Transaction {
  holdsConnection = true;
  readonly #iterators = new Set<Rows>();
  #hasEndedEarly = false;
  #areIteratorsClosed = false;

  constructor(private readonly connection: SQLiteConnection) {
    connection.exec("BEGIN IMMEDIATE");
  }

  get isUsable(): boolean {
    return !this.#hasEndedEarly && isInTransaction(this.connection);
  }

  run(statement: () => unknown): unknown {
    try {
      return statement();
    } finally {
      // The next transaction that the driver begins must not pass for this one.
      if (!isInTransaction(this.connection)) this.#hasEndedEarly = true;
    }
  }

  /** An iterator that the rollback may close. It then throws, so that its rows do not seem complete. */
  track(rows: Rows): Rows {
    this.#iterators.add(rows);
    return intercept(rows, {
      next: (next) => {
        if (this.#areIteratorsClosed) throw new Error(ENDED);
        return next();
      },
    });
  }

  commit(): void {
    this.connection.exec("COMMIT");
    this.#release();
  }

  /** If the wait ends first, the attempts go on, and the connection stays held. */
  async rollBack(): Promise<void> {
    if (this.#tryRollBack()) return;

    this.#areIteratorsClosed = true;
    for (const rows of this.#iterators) rows.return?.();
    if (!this.#tryRollBack()) await settledWithin(MAX_ROLLBACK_WAIT_MS, [this.#retryRollBack()]);
  }

  async #retryRollBack(): Promise<void> {
    do await sleep(RETRY_MS, undefined, false);
    while (!this.#tryRollBack());
  }

  /** better-sqlite3 refuses it while any iterator is open. */
  #tryRollBack(): boolean {
    try {
      if (isInTransaction(this.connection)) this.connection.exec("ROLLBACK");
    } catch (error) {
      if (String(error).includes("connection is busy")) return false;

      // Early versions of `node:sqlite` show only by this error that SQLite has rolled back already.
      if (!String(error).includes("no transaction is active")) throw error;
    }

    this.#release();
    return true;
  }

  #release(): void {
    this.holdsConnection = false;
    this.#iterators.clear();
  }
}

/** A view that keeps the methods that the connection has now. */
function originalView<Connection extends SQLiteConnection>(connection: Connection): Connection {
  const { exec, prepare, pragma } = connection as unknown as Methods;
  const view: Connection = intercept(connection, {
    exec(_, ...args) {
      const result = exec.apply(connection, args);
      return result === connection ? view : result;
    },
    prepare: (_, ...args) => markKnown(prepare.apply(connection, args)),
    // That of libsql calls `this.prepare`.
    pragma: (_, ...args) => pragma?.apply(view, args),
  });
  return view;
}

export function querySQLite(connection: SQLiteConnection, sql: string, values: SqlValue[]): unknown[] {
  if (!isInTransaction(connection)) throw new Error(ENDED);
  const statement = connection.prepare(sql);
  if (/^SELECT|RETURNING/.test(sql)) return statement.all(...values);

  statement.run(...values);
  return [];
}

/** SQLite rolls back by itself after some errors. */
function isInTransaction(connection: SQLiteConnection): boolean {
  return connection.inTransaction ?? connection.isTransaction ?? true;
}
