/** The synchronous drivers of SQLite. */

import type { DatabaseAdapter, SqlValue } from "../adapter.js";
import { Database } from "../database.js";
import { schemaSql } from "../tables.js";
import { intercept, withinTransaction, type GuardScope, type Wrapper } from "./guards.js";

export interface SQLiteConnection {
  /** `node:sqlite` calls it `isTransaction`. */
  inTransaction?: boolean;
  isTransaction?: boolean;
  exec(sql: string): unknown;
  prepare(sql: string): { all(...values: unknown[]): unknown[]; run(...values: unknown[]): unknown };
}

/**
 * SQLite through a connection of `node:sqlite`, `better-sqlite3` or `libsql`. Use the connection only inside
 * this object's transactions: any other statement could become part of one.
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
  return {
    dialect: "sqlite",
    query: querySQLite,
    guard,
    async transaction(work) {
      connection.exec("BEGIN IMMEDIATE");
      try {
        const value = await work(connection);
        connection.exec("COMMIT");
        return value;
      } catch (error) {
        rollBack(connection, error);
        throw error;
      }
    },
  };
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
      const statement = prepare(withinTransaction(String(sql)), ...rest) as object;
      return intercept(statement, { run: checked, get: checked, all: checked, iterate: checked });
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
