/** Transactions and queries with the drivers of SQLite and PostgreSQL. */

import { AbortedError } from "./attempt.js";
import { trackDatabase } from "./commits.js";
import { Database, TABLES, type SqlValue } from "./database.js";
import { guardPostgres, guardSQLite } from "./guards.js";
import { Scope, type Session } from "./scope.js";

interface SQLiteConnection {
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
  readonly #connection: Connection;
  readonly #session: Session<Connection>;
  #previous: Promise<unknown> = Promise.resolve();

  constructor(connection: Connection) {
    super();
    this.#connection = connection;
    this.#session = {
      execute: (sql) => {
        this.#requireTransaction();
        connection.exec(sql);
      },
      guard: (scope) =>
        guardSQLite(connection, () => {
          scope.use();
          this.#requireTransaction();
        }),
    };

    // A vote must survive a power cut, and some drivers do not sync the write-ahead log by default.
    connection.exec("PRAGMA synchronous = FULL");
    for (const [name, columns] of Object.entries(TABLES))
      connection.exec(`CREATE TABLE IF NOT EXISTS ${name} (${columns})`);
    trackDatabase(this);
  }

  /** @internal */
  query<Rows>(connection: Connection, sql: string, values: SqlValue[]): Rows {
    return connection.prepare(sql).all(...values) as Rows;
  }

  /** @internal */
  execute(connection: Connection, sql: string, values: SqlValue[]): void {
    connection.prepare(sql).run(...values);
  }

  /** Transactions share the connection, so they take turns. */
  async transaction<T>(work: (connection: Connection) => T | Promise<T>): Promise<T> {
    const outer = Scope.of<Connection>(this);
    if (outer) return outer.nest(work);

    const scope = new Scope(this, this.#session);
    const committed = this.#previous.then(async () => {
      this.#connection.exec("BEGIN IMMEDIATE");
      try {
        const value = await scope.run(work);
        this.#session.execute("COMMIT");
        return value;
      } catch (error) {
        scope.fail();
        this.#rollBack(error);
        throw error;
      }
    });
    this.#previous = Promise.allSettled([committed]);

    const value = await committed;
    for (const hook of scope.afterCommit) await hook();
    return value;
  }

  #isInTransaction(): boolean {
    return this.#connection.inTransaction ?? this.#connection.isTransaction ?? true;
  }

  /** SQLite rolls back by itself after some errors. */
  #requireTransaction(): void {
    if (!this.#isInTransaction()) throw new Error("the transaction has ended");
  }

  #rollBack(failure: unknown): void {
    try {
      if (this.#isInTransaction()) this.#connection.exec("ROLLBACK");
    } catch (cause) {
      throw new AggregateError([failure], "the transaction failed, and so did its rollback", { cause });
    }
  }
}

interface PostgresClient {
  query(sql: string, values?: unknown[]): Promise<{ rows: unknown[] }>;
  release(destroy?: boolean): void;
  on(event: "error", listener: () => void): unknown;
  off(event: "error", listener: () => void): unknown;
}

interface PostgresPool<Client> {
  connect(): Promise<Client>;
  /** With both overloads of `pg`, TypeScript infers `Client`. */
  connect(callback: never): void;
  listenerCount(event: "error"): number;
  on(event: "error", listener: (error: Error) => void): unknown;
}

/** PostgreSQL through a pool of `pg`. */
export class PostgresDatabase<Client extends PostgresClient> extends Database<Client> {
  private constructor(private readonly connect: () => Promise<Client>) {
    super();
  }

  /** Creates the tables that are missing: `await PostgresDatabase.open(pool)`. It also takes a function that connects. */
  static async open<Client extends PostgresClient>(
    pool: PostgresPool<Client> | (() => Promise<Client>),
  ): Promise<PostgresDatabase<Client>> {
    // Without a listener, an idle connection that is lost would end the process. The pool replaces it.
    if (typeof pool !== "function" && pool.listenerCount("error") === 0)
      pool.on("error", (error) => console.warn(`lost an idle database connection: ${error.message}`));

    const database = new PostgresDatabase(typeof pool === "function" ? pool : () => pool.connect());
    await database.transaction(async (client) => {
      // Replicas start at the same time, and their role may lack the right to create tables.
      await client.query("SELECT pg_advisory_xact_lock(hashtext('message_hub_tables'))");
      for (const [name, columns] of Object.entries(TABLES)) {
        const { rows } = await client.query("SELECT 1 WHERE to_regclass($1) IS NULL", [name]);
        if (rows.length > 0) await client.query(`CREATE TABLE IF NOT EXISTS ${name} (${columns})`);
      }
    });
    trackDatabase(database);
    return database;
  }

  /** @internal */
  async query<Rows>(client: Client, sql: string, values: SqlValue[]): Promise<Rows> {
    let count = 0;
    const numbered = sql.replaceAll("?", () => `$${++count}`);
    return (await client.query(numbered, values)).rows as Rows;
  }

  /** @internal */
  execute(client: Client, sql: string, values: SqlValue[]): Promise<unknown> {
    return this.query(client, sql, values);
  }

  async transaction<T>(work: (client: Client) => T | Promise<T>): Promise<T> {
    const outer = Scope.of<Client>(this);
    if (outer) return outer.nest(work);

    const client = await this.connect();
    const scope = new Scope<Client>(this, {
      execute: (sql) => client.query(sql),
      guard: (inner) => guardPostgres(client, inner),
    });
    let isBroken = false;
    const markBroken = () => void (isBroken = true);
    // Without a listener, a lost connection would end the process. The next query reports it.
    client.on("error", markBroken);

    let value;
    try {
      await client.query("BEGIN");
      value = await scope.run(work);
      // COMMIT alone raises no error if the transaction has failed or ended. SAVEPOINT does.
      await client.query("SAVEPOINT hub_commit; COMMIT");
    } catch (error) {
      scope.fail();
      // A rollback would wait behind a query that hangs.
      if (error instanceof AbortedError) markBroken();
      else await client.query("ROLLBACK").catch(markBroken);
      throw error;
    } finally {
      client.off("error", markBroken);
      client.release(isBroken);
    }

    for (const hook of scope.afterCommit) await hook();
    return value;
  }
}
