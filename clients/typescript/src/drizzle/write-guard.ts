/** Refuses writes that bypass a transaction. The logger is Drizzle's only public hook before each statement. */

import type { DatabaseAdapter } from "../adapter.js";
import { Scope } from "../scope.js";

export interface QueryLogger {
  logQuery(sql: string, parameters: unknown[]): void;
}

const QUOTED_OR_COMMENT = /'[^']*'|"[^"]*"|--.*|\/\*[^]*?\*\//g;
/** At the start of a statement, or in or after a WITH clause. */
const WRITE = /^\s*(REPLACE|TRUNCATE|CALL)\b|(^|[;()])\s*(INSERT|UPDATE|DELETE|MERGE)\s/i;

/** Pass it to `drizzle` as `logger`. It passes each statement on to your own logger, if you have one. */
export class WriteGuard implements QueryLogger {
  /** @internal */
  readonly adapters: DatabaseAdapter<unknown>[] = [];

  constructor(readonly logger: QueryLogger = { logQuery() {} }) {}

  logQuery(sql: string, parameters: unknown[]): void {
    const isInTransaction = this.adapters.some((adapter) => Scope.isOpenAroundCaller(adapter));
    if (isInTransaction && WRITE.test(sql.replace(QUOTED_OR_COMMENT, " ")))
      throw new Error(
        "this write would commit by itself, so a retry would repeat it: write through `tx`, or in database.transaction",
      );

    this.logger.logQuery(sql, parameters);
  }
}
