/** Refuses writes that bypass a transaction. The logger is Drizzle's only public hook before each statement. */

import type { DatabaseAdapter } from "../adapter.js";
import { isWrite } from "../drivers/guards.js";
import { Scope } from "../scope.js";

export interface QueryLogger {
  logQuery(sql: string, parameters: unknown[]): void;
}

/** Pass it to `drizzle` as `logger`. It passes each statement on to your own logger, if you have one. */
export class WriteGuard implements QueryLogger {
  /** @internal */
  readonly adapters: DatabaseAdapter<unknown>[] = [];

  constructor(readonly logger: QueryLogger = { logQuery() {} }) {}

  logQuery(sql: string, parameters: unknown[]): void {
    const isInTransaction = this.adapters.some((adapter) => Scope.isOpenAroundCaller(adapter));
    if (isInTransaction && isWrite(sql))
      throw new Error(
        "this write would commit by itself, so a retry would repeat it: write through `tx`, or in database.transaction",
      );

    this.logger.logQuery(sql, parameters);
  }
}
