/** The synchronous drivers of SQLite. */

import type { DatabaseAdapter, SqlValue } from "../adapter.js";
import { Database } from "../database.js";
import { Scope } from "../scope.js";
import { schemaSql } from "../tables.js";
import {
  intercept,
  isWrite,
  withinTransaction,
  type GuardScope,
  type Method,
  type Wrapper,
} from "./guards.js";

export interface SQLiteConnection {
  /** `node:sqlite` calls it `isTransaction`. */
  inTransaction?: boolean;
  isTransaction?: boolean;
  exec(sql: string): unknown;
  prepare(sql: string): { all(...values: unknown[]): unknown[]; run(...values: unknown[]): unknown };
}

/**
 * SQLite through a connection of `node:sqlite`, `better-sqlite3` or `libsql`. While a transaction is open,
 * the connection refuses the writes of other callers, which would become part of it.
 */
export class SQLiteDatabase<Connection extends SQLiteConnection> extends Database<Connection> {
  constructor(connection: Connection) {
    // A vote must survive a power cut, and some drivers do not sync the write-ahead log by default.
    connection.exec("PRAGMA synchronous = FULL");
    connection.exec(schemaSql("sqlite"));
    super(sqliteAdapter(connection));
  }
}

function sqliteAdapter<Connection extends SQLiteConnection>(
  connection: Connection,
): DatabaseAdapter<Connection> {
  let isOpen = false;
  const adapter: DatabaseAdapter<Connection> = {
    dialect: "sqlite",
    query: querySQLite,
    guard,
    async transaction(work) {
      connection.exec("BEGIN IMMEDIATE");
      isOpen = true;
      try {
        const value = await work(unrestricted);
        connection.exec("COMMIT");
        return value;
      } catch (error) {
        rollBack(connection, error);
        throw error;
      } finally {
        isOpen = false;
      }
    },
  };

  const unrestricted = refuseWrites(connection, () => isOpen && !Scope.isOpenAroundCaller(adapter));
  return adapter;
}

/** Changes the application's own object. Returns a view of it without the refusal. */
function refuseWrites<Connection extends SQLiteConnection>(
  connection: Connection,
  isOutsider: () => boolean,
): Connection {
  const exec = connection.exec.bind(connection) as Method;
  const prepare = connection.prepare.bind(connection) as Method;
  const checked: Wrapper = (method, ...args) => {
    if (isOutsider())
      throw new Error(
        "this write would become part of another caller's transaction, and be rolled back with it: run it in database.transaction",
      );
    return method(...args);
  };

  Object.assign(connection, {
    exec: (...args: unknown[]) => (isWrite(String(args[0])) ? checked(exec, ...args) : exec(...args)),
    prepare(...args: unknown[]) {
      const statement = prepare(...args) as object;
      return isWrite(String(args[0])) ? checkRuns(statement, checked) : statement;
    },
  });

  const view: Connection = intercept(connection, {
    exec(_, ...args) {
      const result = exec(...args);
      return result === connection ? view : result;
    },
    prepare: (_, ...args) => prepare(...args),
  });
  return view;
}

function checkRuns(statement: object, checked: Wrapper): object {
  return intercept(statement, { run: checked, get: checked, all: checked, iterate: checked });
}

export function querySQLite(connection: SQLiteConnection, sql: string, values: SqlValue[]): unknown[] {
  requireTransaction(connection);
  const statement = connection.prepare(sql);
  if (/^SELECT|RETURNING/.test(sql)) return statement.all(...values);

  statement.run(...values);
  return [];
}

function guard<Connection extends SQLiteConnection>(connection: Connection, scope: GuardScope): Connection {
  const checked: Wrapper = (method, ...args) => {
    scope.use();
    requireTransaction(connection);
    return method(...args);
  };

  return intercept(connection, {
    exec: (exec, sql, ...rest) => checked(exec, withinTransaction(String(sql)), ...rest),
    prepare(prepare, sql, ...rest) {
      return checkRuns(prepare(withinTransaction(String(sql)), ...rest) as object, checked);
    },
  });
}

function isInTransaction(connection: SQLiteConnection): boolean {
  return connection.inTransaction ?? connection.isTransaction ?? true;
}

/** SQLite rolls back by itself after some errors. */
function requireTransaction(connection: SQLiteConnection): void {
  if (!isInTransaction(connection)) throw new Error("the transaction has ended, or has not begun");
}

function rollBack(connection: SQLiteConnection, failure: unknown): void {
  try {
    if (isInTransaction(connection)) connection.exec("ROLLBACK");
  } catch (cause) {
    throw new AggregateError([failure], "the transaction failed, and so did its rollback", { cause });
  }
}
