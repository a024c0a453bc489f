/**
 * Drizzle on top of the adapter of its driver.
 *
 * Drizzle's own transactions accept statements after their end, and report a commit that PostgreSQL has turned
 * into a rollback. So the driver's adapter runs the transaction, and Drizzle gets its guarded connection.
 */

import type { DatabaseAdapter, GuardedAdapter, TransactionScope, Work } from "../adapter.js";
import { libsqlAdapter, type LibsqlClient } from "../drivers/libsql.js";
import { pgAdapter, type PostgresPool } from "../drivers/pg.js";
import { postgresJsAdapter, type PostgresJsPool } from "../drivers/postgres-js.js";
import { WriteGuard } from "./write-guard.js";

/** What `drizzle()` returns. Its classes are not imported, because they differ between `import` and `require`. */
export interface Drizzle<Tx> {
  transaction(work: (tx: Tx) => Promise<unknown>): unknown;
}

interface Session {
  client: object;
  logger: unknown;
}

/** A transaction, with the arguments of its constructor. */
interface Template {
  constructor: new (...args: unknown[]) => object;
  dialect: unknown;
  session: Session;
  schema: unknown;
  query: object;
  execute(sql: string): Promise<unknown>;
  run(sql: string): Promise<unknown>;
}

const ENTITY_KIND = Symbol.for("drizzle:entityKind");

export async function drizzleAdapter<Tx>(db: Drizzle<Tx>): Promise<DatabaseAdapter<Tx, unknown>> {
  const driver = driverAdapter((db as { session?: Session }).session);
  const template = (await db.transaction((tx) => Promise.resolve(tx))) as Template;
  const { constructor: Transaction, dialect, session, schema } = template;

  const writeGuard = session.logger;
  if (!(writeGuard instanceof WriteGuard))
    throw new TypeError(
      "give drizzle() the option { logger: new WriteGuard() }: otherwise, a retry repeats a handler's writes through `db`",
    );
  const sessionWith = (fields: object) =>
    Object.assign(Object.create(session) as object, { logger: writeGuard.logger }, fields);

  const adapter: GuardedAdapter<Tx, unknown> = {
    ...driver,
    guard(raw, scope) {
      const guarded = driver.guard(raw, scope);
      const tx =
        driver.dialect === "postgres"
          ? new Transaction(dialect, sessionWith({ client: guarded }), schema)
          : new Transaction("async", dialect, sessionWith({ tx: guarded }), schema);

      // Drizzle's own savepoints undo each other if they run at the same time.
      return Object.assign(tx, { transaction: (work: Work<Tx, unknown>) => scope.nest(work) }) as Tx;
    },
  };

  await requireGuarded(adapter, template);
  writeGuard.adapters.push(adapter);
  return adapter;
}

/** Sessions are not part of Drizzle's stable API, so another version might run statements past the guard. */
async function requireGuarded(adapter: GuardedAdapter<unknown>, template: Template): Promise<void> {
  let isGuarded = false;
  const scope = { use: () => void (isGuarded = true) } as TransactionScope<unknown>;

  await adapter.transaction(async (raw) => {
    const tx = adapter.guard(raw, scope) as Template;
    await (adapter.dialect === "postgres" ? tx.execute("SELECT 1") : tx.run("SELECT 1"));
    if (!isGuarded || Object.keys(tx.query).length !== Object.keys(template.query).length)
      throw new TypeError("this version of drizzle-orm is not supported: use 0.45");
  });
}

function driverAdapter(session: Session | undefined): GuardedAdapter<unknown> {
  if (!session) throw new TypeError("expected the result of drizzle()");

  const { client } = session;
  const kind = String(Reflect.get(session.constructor, ENTITY_KIND));
  switch (kind) {
    case "NodePgSession":
      if (!("totalCount" in client))
        throw new TypeError(
          "give Drizzle a Pool: on a single Client, concurrent handlers would share a transaction",
        );
      return pgAdapter(client as unknown as PostgresPool);
    case "PostgresJsSession":
      return postgresJsAdapter(client as PostgresJsPool);
    case "LibSQLSession":
      return libsqlAdapter(client as LibsqlClient);
    default:
      throw new TypeError(
        `${kind} is not supported, because a handler needs an asynchronous transaction on a connection of its own: use node-postgres, postgres-js or libsql`,
      );
  }
}
