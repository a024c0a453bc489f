// What needs PostgreSQL, but only one of its drivers.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, test } from "node:test";

import { drizzle } from "drizzle-orm/node-postgres";
import { drizzle as drizzleProxy } from "drizzle-orm/pg-proxy";
import { drizzle as drizzlePostgresJs } from "drizzle-orm/postgres-js";
import { Database, Hub, outgoing, Participant, PostgresDatabase, Receiver } from "message-hub";
import { DrizzleDatabase, WriteGuard } from "message-hub/drizzle";
import { deliver } from "message-hub/testing";
import pg from "pg";
import postgres3 from "postgres3";

import { close, db, migrate, query, url } from "./open.mjs";

after(close);
await migrate();

test("Drizzle is refused without transactions on connections of their own", async () => {
  const hub = new Hub({ service: "shop" });
  await assert.rejects(DrizzleDatabase.open(drizzle(new pg.Client(url)), hub), /give Drizzle a Pool/);
  await assert.rejects(DrizzleDatabase.open(drizzleProxy(assert.fail), hub), /is not supported/);
  await assert.rejects(DrizzleDatabase.open(drizzlePostgresJs(postgres3(url)), hub), /use postgres 4/);
});

test("Drizzle is refused without a WriteGuard, which keeps the application's logger", async (t) => {
  const open = (logger) =>
    DrizzleDatabase.open(drizzle(db.$client, { logger }), new Hub({ service: "shop" }));
  await assert.rejects(open(false), /new WriteGuard/);

  const logged = [];
  const database = await open(new WriteGuard({ logQuery: (sql) => logged.push(sql) }));
  t.after(() => database.close());
  await database.transaction((tx) => query("DELETE FROM effects", tx));
  assert.deepEqual([logged[0], logged.at(-1)], ["begin", "DELETE FROM effects"]);
});

test("an adapter of three members gives once, savepoints and outgoing", async () => {
  const database = new Database({
    dialect: "postgres",
    transaction: (work) => db.transaction((tx) => work({ client: tx.session.client })),
    query: async ({ client }, sql, values) => (await client.query(sql, values)).rows,
  });
  const handler = database.once(async ({ attempt }, tx) => {
    await assert.rejects(
      database.transaction(() => tx.client.query("SELECT 1 / 0")),
      /zero/,
    );
    await outgoing(tx).send("mail", "t", attempt);
    if (attempt === 1) await assert.rejects(tx.client.query("SELECT 1 / 0"));
    return attempt;
  });
  const run = (attempt) => deliver(new Receiver().on("t", handler), "t", null, { id: "same", attempt });

  await assert.rejects(run(1), /aborted/);
  assert.deepEqual([await run(2), await run(3)], [2, 2]);
  assert.deepEqual(await query("SELECT message::json -> 'content' FROM hub_outgoing"), [2]);
});

test("handlers and participants of two databases leave one connection of their shared pool free", async (t) => {
  const pool = new pg.Pool({ connectionString: url, max: 2, connectionTimeoutMillis: 30_000 });
  t.after(() => pool.end());
  const read = async () => (await pool.query("SELECT 7 AS n")).rows[0].n;
  const receiver = new Receiver().on("t", (await PostgresDatabase.open(pool)).once(read));
  const participant = new Participant(await PostgresDatabase.open(pool), {
    prepare: read,
    commit: read,
    abort: read,
  });
  const call = {
    phase: "prepare",
    branch: { transactionId: "t", id: "b" },
    epoch: 1,
    deadline: new Date().toISOString(),
  };

  const [reply, vote] = await Promise.all([deliver(receiver, "t"), participant.answer(call)]);
  assert.equal(reply, 7);
  assert.deepEqual(JSON.parse(vote.body), { state: "prepared" });
});

test("a role needs no right to create hub_outgoing, and only INSERT to send", async (t) => {
  const role = `"${randomUUID()}"`;
  const [schema] = await query("SELECT current_schema()");
  await query(`DROP TABLE hub_outgoing; CREATE ROLE ${role}; GRANT USAGE ON SCHEMA ${schema} TO ${role}`);
  const pool = new pg.Pool({ connectionString: url, max: 1 });
  t.after(() => pool.end());
  await pool.query(`SET ROLE ${role}`);

  const database = await PostgresDatabase.open(pool);
  const send = () => database.transaction((client) => outgoing(client).send("mail", "t", null));
  await assert.rejects(send(), /"hub_outgoing" does not exist/);

  await PostgresDatabase.open(db.$client);
  await query(`GRANT INSERT ON hub_outgoing TO ${role}`);
  // The check for a relay is due again.
  t.mock.timers.enable({ apis: ["Date"], now: Date.now() + 60_000 });
  await send();
});
