// The empty database that test_typescript.py has made, through the driver that it names.

import { sql } from "drizzle-orm";
import { pgTable, text as pgText } from "drizzle-orm/pg-core";
import { sqliteTable, text } from "drizzle-orm/sqlite-core";
import { schemaSql } from "message-hub";
import { WriteGuard } from "message-hub/drizzle";

export const { DRIVER: driver, DATABASE: url } = process.env;
export const isPostgres = driver !== "libsql";
export const effects = isPostgres
  ? pgTable("effects", { name: pgText() })
  : sqliteTable("effects", { name: text() });

const { drizzle } = await import(`drizzle-orm/${driver}`);
export const db = drizzle({
  connection: isPostgres ? url : { url, timeout: 30_000 },
  schema: { effects },
  logger: new WriteGuard(),
});
export const close = () => (isPostgres ? db.$client.end() : db.$client.close());

export async function query(statement, tx = db) {
  const result = await (isPostgres ? tx.execute(sql.raw(statement)) : tx.run(sql.raw(statement)));
  return Array.from(result.rows ?? result, (row) => Object.values(row)[0]);
}

export async function migrate() {
  if (!isPostgres) await query("PRAGMA journal_mode = WAL");
  for (const statement of schemaSql(isPostgres ? "postgres" : "sqlite").split(";\n")) await query(statement);
}
