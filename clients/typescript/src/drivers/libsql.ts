/** SQLite through `@libsql/client`, as Drizzle uses it. */

import type { GuardedAdapter, SqlValue } from "../adapter.js";
import { checkStatement, intercept } from "./guards.js";

interface Statement {
  sql: string;
  args: SqlValue[];
}

export interface LibsqlTransaction {
  execute(statement: Statement): Promise<{ rows: unknown[] }>;
  commit(): Promise<void>;
  /** Rolls back, unless it has committed. */
  close(): void;
}

export interface LibsqlClient {
  transaction(mode: "write"): Promise<LibsqlTransaction>;
}

export function libsqlAdapter(client: LibsqlClient): GuardedAdapter<LibsqlTransaction> {
  return {
    dialect: "sqlite",
    query: queryLibsql,
    guard: (transaction, scope) =>
      intercept(transaction, {
        execute(execute, statement) {
          const { sql, args } = statement as Statement;
          return execute({ sql: checkStatement(scope, sql), args });
        },
      }),
    async transaction(work) {
      const transaction = await client.transaction("write");
      try {
        const value = await work(transaction);
        await transaction.commit();
        return value;
      } finally {
        transaction.close();
      }
    },
  };
}

export async function queryLibsql(
  transaction: LibsqlTransaction,
  sql: string,
  args: SqlValue[],
): Promise<unknown[]> {
  return (await transaction.execute({ sql, args })).rows;
}
