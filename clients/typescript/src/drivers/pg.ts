/** PostgreSQL through node-postgres. */

import type { ConnectionPool, GuardedAdapter, SqlValue } from "../adapter.js";
import { AbortedError } from "../attempt.js";
import { Database } from "../database.js";
import { outgoingTableSql, RECORD_TABLES, recordTableSql } from "../tables.js";
import { checkStatement, intercept, type GuardScope } from "./guards.js";

export interface PostgresClient {
  query(sql: string, values?: unknown[]): Promise<{ rows: unknown[] }>;
  release(destroy?: boolean): void;
  on(event: "error", listener: () => void): unknown;
  off(event: "error", listener: () => void): unknown;
  /** Older versions lack it. */
  getTransactionStatus?(): string | null;
}

export interface PostgresPool<Client = PostgresClient> extends ConnectionPool {
  connect(): Promise<Client>;
  /** With both overloads of `pg`, TypeScript infers `Client`. */
  connect(callback: never): void;
  listenerCount(event: "error"): number;
  on(event: "error", listener: (error: Error) => void): unknown;
}

type ClientSource<Client> = PostgresPool<Client> | (() => Promise<Client>);

/** The role may not create tables, or the server is older than `gen_random_uuid`. */
const CANNOT_CREATE = ["42501", "42883"];

/** PostgreSQL through a pool of `pg`. */
export class PostgresDatabase<Client extends PostgresClient> extends Database<Client> {
  private constructor(pool: ClientSource<Client>) {
    super(pgAdapter(pool));
  }

  /** Creates the tables that are missing: `await PostgresDatabase.open(pool)`. It also takes a function that connects. */
  static async open<Client extends PostgresClient>(
    pool: ClientSource<Client>,
  ): Promise<PostgresDatabase<Client>> {
    const database = new PostgresDatabase(pool);
    await database.transaction(async (client) => {
      // Replicas start at the same time.
      await client.query("SELECT pg_advisory_xact_lock(hashtext('message_hub_tables'))");
      for (const name of RECORD_TABLES) await createIfMissing(client, name, recordTableSql(name));

      // A service that does not call `outgoing` runs without this table.
      const sql = outgoingTableSql("postgres");
      try {
        await database.transaction(() => createIfMissing(client, "hub_outgoing", sql), { within: client });
      } catch (error) {
        if (!CANNOT_CREATE.includes((error as { code: string }).code)) throw error;
      }
    });
    return database;
  }
}

/** Even IF NOT EXISTS needs the right to create tables. */
async function createIfMissing(client: PostgresClient, table: string, sql: string): Promise<void> {
  const { rows } = await client.query("SELECT 1 WHERE to_regclass($1) IS NULL", [table]);
  if (rows.length > 0) await client.query(sql);
}

export function pgAdapter<Client extends PostgresClient>(pool: ClientSource<Client>): GuardedAdapter<Client> {
  // Without a listener, an idle connection that is lost would end the process. The pool replaces it.
  if (typeof pool !== "function" && pool.listenerCount("error") === 0)
    pool.on("error", (error) => console.warn(`lost an idle database connection: ${error.message}`));

  return {
    dialect: "postgres",
    pool: typeof pool === "function" ? undefined : pool,
    query: queryPg,
    guard,
    async transaction(work) {
      const client = await (typeof pool === "function" ? pool() : pool.connect());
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
        // A rollback would wait behind a query that hangs.
        if (error instanceof AbortedError) markBroken();
        else await client.query("ROLLBACK").catch(markBroken);
        throw error;
      } finally {
        client.off("error", markBroken);
        client.release(isBroken);
      }
    },
  };
}

export async function queryPg(client: PostgresClient, sql: string, values: SqlValue[]): Promise<unknown[]> {
  if (client.getTransactionStatus?.() === "I") throw new Error("the transaction has ended, or has not begun");
  return (await client.query(sql, values)).rows;
}

function guard<Client extends object>(client: Client, scope: GuardScope): Client {
  return intercept(client, {
    query(query, statement, ...rest) {
      const text = typeof statement === "string" ? statement : ((statement as { text?: string }).text ?? "");
      let checked;
      try {
        checked = checkStatement(scope, text);
      } catch (error) {
        const callback = rest.at(-1);
        if (typeof callback === "function") return process.nextTick(callback, error);
        // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- It passes on what was thrown.
        return Promise.reject(error);
      }

      return query(checked === text ? statement : checked, ...rest);
    },
    release() {
      throw new Error("the transaction releases its client itself");
    },
  });
}
