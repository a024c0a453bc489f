/** The database of the inventory. */

import { drizzle } from "drizzle-orm/libsql";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import { schemaSql } from "message-hub";
import { WriteGuard } from "message-hub/drizzle";

export const bags = sqliteTable("bags", {
  id: integer().primaryKey(),
  owner: text().notNull(),
  freeSlots: integer("free_slots").notNull().default(3),
  large: integer({ mode: "boolean" }).notNull().default(false),
});

export const items = sqliteTable("items", {
  bag: integer().notNull(),
  name: text().notNull(),
});

export const db = drizzle("file:inventory.db", { logger: new WriteGuard() });

// A real service leaves this to drizzle-kit: see docs/drizzle.md.
await db.$client.executeMultiple(`
  CREATE TABLE IF NOT EXISTS bags (id INTEGER PRIMARY KEY, owner TEXT, free_slots INTEGER, large INTEGER);
  CREATE TABLE IF NOT EXISTS items (bag INTEGER, name TEXT);
  ${schemaSql("sqlite")}
`);
