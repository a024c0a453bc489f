/** Transactions and queries with the drivers of SQLite and PostgreSQL. */

import { AsyncLocalStorage } from "node:async_hooks";

import { Database, TABLES, type SqlValue } from "./database.js";

interface SQLiteConnection {
  exec(sql: string): unknown;
  prepare(sql: string): { all(...values: unknown[]): unknown[]; run(...values: unknown[]): unknown };
}

/**
 * SQLite through a connection of `node:sqlite`, `better-sqlite3` or `libsql`. Use the connection only inside
 * this object's transactions: any other statement could become part of one.
 */
export class SQLiteDatabase<Connection extends SQLiteConnection> extends Database<Connection> {
  readonly #connection: Connection;
  readonly #enclosing = new AsyncLocalStorage<{ isOpen: boolean }>();
  #previous: Promise<unknown> = Promise.resolve();

  constructor(connection: Connection) {
    super();
    this.#connection = connection;
    // A vote must survive a power cut, and some drivers do not sync the write-ahead log by default.
    connection.exec("PRAGMA synchronous = FULL");
    for (const [name, columns] of Object.entries(TABLES))
      connection.exec(`CREATE TABLE IF NOT EXISTS ${name} (${columns})`);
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
    if (this.#enclosing.getStore()?.isOpen)
      throw new Error("a nested transaction would wait for ever: use the connection of the outer one");
    const result = this.#previous.then(async () => {
      const scope = { isOpen: true };
      this.#connection.exec("BEGIN IMMEDIATE");
      try {
        const value = await this.#enclosing.run(scope, work, this.#connection);
        this.#connection.exec("COMMIT");
        return value;
      } catch (error) {
        this.#rollBack(error);
        throw error;
      } finally {
        scope.isOpen = false;
      }
    });
    this.#previous = Promise.allSettled([result]);
    return result;
  }

  #rollBack(failure: unknown): void {
    try {
      this.#connection.exec("ROLLBACK");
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

/** PostgreSQL through a pool of `pg`. */
export class PostgresDatabase<Client extends PostgresClient> extends Database<Client> {
  private constructor(private readonly connect: () => Promise<Client>) {
    super();
  }

  /** Creates the tables that are missing: `await PostgresDatabase.open(() => pool.connect())`. */
  static async open<Client extends PostgresClient>(
    connect: () => Promise<Client>,
  ): Promise<PostgresDatabase<Client>> {
    const database = new PostgresDatabase(connect);
    await database.transaction(async (client) => {
      // Replicas start at the same time, and their role may lack the right to create tables.
      await client.query("SELECT pg_advisory_xact_lock(hashtext('message_hub_tables'))");
      for (const [name, columns] of Object.entries(TABLES)) {
        const { rows } = await client.query("SELECT 1 WHERE to_regclass($1) IS NULL", [name]);
        if (rows.length > 0) await client.query(`CREATE TABLE IF NOT EXISTS ${name} (${columns})`);
      }
    });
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
    const client = await this.connect();
    let isBroken = false;
    const markBroken = () => void (isBroken = true);
    // Without a listener, a lost connection would end the process. The next query reports it.
    client.on("error", markBroken);
    try {
      await client.query("BEGIN");
      const value = await work(client);
      await client.query("COMMIT");
      return value;
    } catch (error) {
      await client.query("ROLLBACK").catch(markBroken);
      throw error;
    } finally {
      client.off("error", markBroken);
      client.release(isBroken);
    }
  }
}
