/** Recognizes the driver of a transaction that the application has begun itself, without importing any. */

import { withPlaceholders, type DatabaseAdapter, type Dialect, type Executor } from "../adapter.js";
import type { QueryLogger } from "../drizzle/write-guard.js";
import { queryLibsql } from "./libsql.js";
import { queryPg } from "./pg.js";
import { queryPostgresJs } from "./postgres-js.js";
import { querySQLite } from "./sqlite.js";

/** Undefined for anything else, such as a pool, whose statements commit by themselves. */
export function detectExecutor(transaction: object): Executor | undefined {
  // A transaction of Drizzle wraps that of its driver.
  const { session } = transaction as { session?: { tx?: object; client?: object; logger?: QueryLogger } };
  const raw = session?.tx ?? session?.client ?? transaction;

  const has = (...methods: string[]) => methods.every((name) => typeof Reflect.get(raw, name) === "function");
  const executor = (dialect: Dialect, query: DatabaseAdapter<never>["query"]): Executor => ({
    dialect,
    query(sql, values = []) {
      const statement = withPlaceholders(dialect, sql);
      // A `WriteGuard` must see it, too.
      session?.logger?.logQuery(statement, values);
      return query(raw as never, statement, values);
    },
  });

  if (has("query", "escapeLiteral")) return executor("postgres", queryPg);
  if (has("unsafe", "savepoint")) return executor("postgres", queryPostgresJs);
  if (has("executeMultiple", "commit")) return executor("sqlite", queryLibsql);
  if (has("prepare", "exec")) return executor("sqlite", querySQLite);
  return undefined;
}
