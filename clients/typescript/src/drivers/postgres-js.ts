/** PostgreSQL through Postgres.js, as Drizzle uses it. */

import type { ConnectionPool, GuardedAdapter, SqlValue } from "../adapter.js";
import { checkStatement, intercept } from "./guards.js";

export interface PostgresJsConnection {
  unsafe(sql: string, values?: SqlValue[]): Promise<unknown[]> & { execute(): Promise<unknown[]> };
}

export interface PostgresJsPool extends ConnectionPool {
  reserve(): Promise<PostgresJsConnection & { release(): void }>;
}

export function postgresJsAdapter(pool: PostgresJsPool): GuardedAdapter<PostgresJsConnection> {
  // This method is new in version 4.
  if (!("identifier" in pool))
    throw new TypeError(
      "after a lost connection, postgres 3 runs the rest of a transaction outside it: use postgres 4, or node-postgres",
    );

  return {
    dialect: "postgres",
    pool,
    query: queryPostgresJs,
    guard: (connection, scope) =>
      intercept(connection, {
        unsafe: (unsafe, sql, ...rest) => unsafe(checkStatement(scope, String(sql)), ...rest),
      }),
    // Not `begin`, which fails for an error even after a rollback to the SDK's savepoint.
    async transaction(work) {
      const connection = await pool.reserve();
      try {
        await connection.unsafe("BEGIN");
        const value = await work(connection);
        await connection.unsafe("COMMIT");
        return value;
      } catch (error) {
        // It fails only on a lost connection, which the server rolls back.
        await connection.unsafe("ROLLBACK").catch(() => {});
        throw error;
      } finally {
        connection.release();
      }
    },
  };
}

export function queryPostgresJs(
  connection: PostgresJsConnection,
  sql: string,
  values: SqlValue[],
): Promise<unknown[]> {
  return connection.unsafe(sql, values).execute();
}
