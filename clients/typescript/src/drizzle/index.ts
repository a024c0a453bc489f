/** `once`, saga steps, participants and outboxes in the transactions of Drizzle. */

import { Database } from "../database.js";
import type { Hub } from "../hub.js";
import { Maintenance } from "../maintenance.js";
import { RECORD_TABLES } from "../tables.js";
import { drizzleAdapter, type Drizzle } from "./adapter.js";

export { WriteGuard } from "./write-guard.js";

/** For the drivers `node-postgres`, `postgres-js` and `libsql`. Its connections are Drizzle's `tx`. */
export class DrizzleDatabase<Tx> extends Database<Tx> {
  #maintenance: Maintenance | undefined;

  /** Your migrations must have created the tables. It asks `hub` which records to recover and to prune. */
  static async open<Tx>(db: Drizzle<Tx>, hub: Hub): Promise<DrizzleDatabase<Tx>> {
    if (!hub?.service) throw new TypeError("write DrizzleDatabase.open(db, hub)");

    const database = new DrizzleDatabase(await drizzleAdapter(db));
    await database.transaction((tx) => database.#requireTables(tx));
    database.#maintenance = new Maintenance(database, hub);
    return database;
  }

  /** Stops the recovery and the pruning. Drizzle's client stays open. */
  async close(): Promise<void> {
    await this.#maintenance?.close();
  }

  async #requireTables(tx: Tx): Promise<void> {
    const module = `message-hub/drizzle/${this.scopeOf(tx).dialect === "postgres" ? "pg" : "sqlite"}`;
    for (const table of RECORD_TABLES) {
      try {
        await this.query(tx, `SELECT 1 FROM ${table} LIMIT 0`, []);
      } catch (cause) {
        throw new Error(`cannot read ${table}: export * from "${module}" in your schema, and migrate`, {
          cause,
        });
      }
    }
  }
}
