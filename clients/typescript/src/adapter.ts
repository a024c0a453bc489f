/** What the SDK needs of a database driver or an ORM. */

export type SqlValue = string | number | null;
export type Dialect = "postgres" | "sqlite";
export type Work<Connection, T> = (connection: Connection) => T | Promise<T>;

/** A pool of `pg` or Postgres.js, or any object that has its size in the same place. */
export interface ConnectionPool {
  options?: { max?: number };
}

/** Pass it to `new Database`. `Raw` differs from `Connection` only if `guard` converts it. */
export interface DatabaseAdapter<Connection, Raw = Connection> {
  dialect: Dialect;
  /** Where the connections come from. Handlers leave one of them free, for queries outside their transactions. */
  pool?: ConnectionPool;
  /** Begins a transaction of its own. Commits if `work` resolves, and rolls back if it rejects. */
  transaction<T>(work: (raw: Raw) => Promise<T>): Promise<T>;
  /** Runs one statement, and returns its rows. The parameters are `$1`, `$2` in PostgreSQL, and `?` in SQLite. */
  query(raw: Raw, sql: string, values: SqlValue[]): unknown[] | Promise<unknown[]>;
  /** The connection for the application. Default: a proxy of `raw` that refuses use after the transaction. */
  guard?(raw: Raw, scope: TransactionScope<Connection>): Connection;
}

/** An adapter with a guard of its own. */
export type GuardedAdapter<Connection, Raw = Connection> = DatabaseAdapter<Connection, Raw> &
  Required<Pick<DatabaseAdapter<Connection, Raw>, "guard">>;

/** A transaction, or a savepoint in one. */
export interface TransactionScope<Connection> {
  /** Call it before each statement. It throws once the transaction has ended. */
  use(): void;
  /** Keeps the whole transaction from committing. */
  setRollbackOnly(): void;
  /** Runs `work` in a savepoint. */
  nest<T>(work: Work<Connection, T>): Promise<T>;
}

/** Runs the SDK's own statements, whose parameters are `?`, in one transaction. */
export interface Executor {
  readonly dialect: Dialect;
  query(sql: string, values?: SqlValue[]): unknown[] | Promise<unknown[]>;
}

export function withPlaceholders(dialect: Dialect, sql: string): string {
  let count = 0;
  return dialect === "postgres" ? sql.replaceAll("?", () => `$${++count}`) : sql;
}

/** A past time as text that compares with `CURRENT_TIMESTAMP` in both dialects. */
export function timestampAgo(ms: number): string {
  return new Date(Date.now() - ms).toISOString().replace("T", " ");
}
