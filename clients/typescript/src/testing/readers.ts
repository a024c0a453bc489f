/** Reads a database by its URL, with whichever driver the application has installed. */

import { createRequire } from "node:module";
import { resolve } from "node:path";

import type { PostgresClient } from "../drivers/pg.js";
import type { PostgresJsConnection } from "../drivers/postgres-js.js";
import type { SQLiteConnection } from "../drivers/sqlite.js";

export interface Reader {
  read(sql: string): unknown[] | Promise<unknown[]>;
  close(): unknown;
}

type Drivers = Record<string, (module: never, location: string) => Reader>;
type Pool<Methods> = Methods & { end(): Promise<void> };
type SQLiteClass = new (path: string) => SQLiteConnection & { close(): void };
type Libsql = { execute(sql: string): Promise<{ rows: unknown[] }>; close(): void };

const BUSY_TIMEOUT_MS = 5000;

const POSTGRES: Drivers = {
  pg(module: { Pool: new (options: object) => Pool<PostgresClient> }, connectionString) {
    const pool = new module.Pool({ connectionString });
    // A test may drop its database before it closes the hub.
    pool.on("error", () => {});
    return { read: async (sql) => (await pool.query(sql)).rows, close: () => pool.end() };
  },
  postgres(connect: (url: string) => Pool<PostgresJsConnection>, url) {
    const pool = connect(url);
    return { read: (sql) => pool.unsafe(sql), close: () => pool.end() };
  },
};

const SQLITE: Drivers = {
  "better-sqlite3": openSQLite,
  libsql: openSQLite,
  "@libsql/client"(module: { createClient(options: object): Libsql }, path) {
    const client = module.createClient({ url: `file:${path}`, timeout: BUSY_TIMEOUT_MS });
    return { read: async (sql) => (await client.execute(sql)).rows, close: () => client.close() };
  },
  "node:sqlite": (module: { DatabaseSync: SQLiteClass }, path) => openSQLite(module.DatabaseSync, path),
};

export function openReader(url: string): Reader {
  const load = createRequire(resolve("package.json"));
  const drivers = /^postgres(ql)?:/.test(url) ? POSTGRES : SQLITE;
  const errors = [];

  for (const [name, open] of Object.entries(drivers)) {
    try {
      return open(load(name) as never, url.replace(/^sqlite:\/\/\//, ""));
    } catch (error) {
      errors.push(error);
    }
  }
  throw new AggregateError(errors, `cannot read hub_outgoing with any of ${Object.keys(drivers).join(", ")}`);
}

function openSQLite(Connection: SQLiteClass, path: string): Reader {
  const connection = new Connection(path);
  connection.exec(`PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS}`);
  return { read: (sql) => connection.prepare(sql).all(), close: () => connection.close() };
}
