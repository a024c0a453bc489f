// What a Drizzle database does by itself.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, test } from "node:test";

import Fastify from "fastify";
import { Hub, outgoing, Participant, Receiver, Reject, Retry } from "message-hub";
import { DrizzleDatabase } from "message-hub/drizzle";
import { HubServer } from "message-hub/testing";

import { pullService, until } from "../support.mjs";
import { close, db, effects, migrate, query } from "./open.mjs";

const server = await HubServer.start();
after(() => server.close().finally(close));
await migrate();

const OLD = "'2020-01-01 00:00:00'";
const hub = await pullService(server, "shop");

async function open(t, client = hub) {
  t.mock.timers.enable({ apis: ["setInterval"] });
  const database = await DrizzleDatabase.open(db, client);
  t.after(() => database.close());
  return database;
}

test("pruning keeps what a dead letter or an open saga needs, and everything while the hub refuses", async (t) => {
  const receiver = new Receiver()
    .on("done", () => {})
    .on("dead", () => new Reject("no"))
    .on("open", () => new Retry({ afterSeconds: 600 }));
  server.consume("shop", receiver);
  const saga = (type) =>
    hub.startSaga([{ name: "a", target_service: "shop", action: { message_type: type, content: null } }]);
  const [done, dead, endedSaga] = await Promise.all([
    hub.send("shop", "done", null),
    hub.send("shop", "dead", null),
    saga("done"),
  ]);
  await server.waitUntilIdle();
  const openSaga = await saga("open");

  // The hub does not know the newest row, as with the key of an end message.
  await query(
    `INSERT INTO hub_inbox (message_id, updated_at) VALUES ('${done}', '2021-01-01'), ('${dead}', ${OLD}), ('${randomUUID()}', '2022-01-01')`,
  );
  for (const id of [endedSaga, openSaga])
    await query(`INSERT INTO hub_saga_step VALUES (${OLD}, '${id}', 'a', 'done', 'null')`);
  const ids = () => query("SELECT message_id FROM hub_inbox UNION ALL SELECT saga_id FROM hub_saga_step");

  const warnings = [];
  const logger = { warn: (text) => warnings.push(text) };
  await open(t, new Hub({ service: "shop", url: server.url, token: "expired", logger }));
  t.mock.timers.tick(60_000);
  await until(() => warnings.length === 2);
  assert.equal((await ids()).length, 5);

  // Then the hub's messages count as old, but a row that is written now does not.
  const later = Date.now() + 39.5 * 86_400_000;
  t.mock.method(Date, "now", () => later);
  t.mock.timers.reset();
  await open(t);
  t.mock.timers.tick(60_000);
  await until(async () => (await ids()).length <= 2);
  assert.deepEqual(await ids(), [dead, openSaga]);
});

test("pruning goes through several batches, and keeps recent rows", async (t) => {
  const recent = await hub.send("shop", "done", null);
  const old = Array.from({ length: 1200 }, () => `('${randomUUID()}', ${OLD})`);
  await query(
    `INSERT INTO hub_outbox (message_id, updated_at) VALUES ('${recent}', CURRENT_TIMESTAMP), ${old}`,
  );

  await open(t);
  t.mock.timers.tick(60_000);
  await until(async () => (await query("SELECT message_id FROM hub_outbox")).join() === recent);
});

test("a branch whose commit never arrives is recovered", async (t) => {
  const step = (name) => (_, tx) => tx.insert(effects).values({ name });
  const participant = new Participant(await open(t), {
    prepare: step("prepare"),
    commit: step("commit"),
    abort: step("abort"),
  });
  const secret = "A".repeat(32);
  const app = Fastify().addHook("onRequest", async ({ headers }) =>
    assert.doesNotMatch(headers["webhook-id"], /:commit/),
  );
  app.register(new Receiver({ secret, participant }).fastify());
  t.after(() => app.close());
  await server
    .client("wallet")
    .register({ url: await app.listen({ host: "127.0.0.1", port: 0 }), signing_secret: secret });

  await hub.transaction((transaction) => transaction.enlist("wallet"));
  assert.deepEqual(await query(`UPDATE hub_branch SET deadline = ${OLD} RETURNING state`), ["prepared"]);

  t.mock.timers.tick(60_000);
  await until(async () => (await query("SELECT name FROM effects")).join() === "prepare,commit");
});

test("an old pending row causes a warning when sending, and in the background", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const warnings = () => warn.mock.calls.filter((call) => /message-hub relay/.test(call.arguments[0])).length;
  await query(`INSERT INTO hub_outgoing (message, created_at) VALUES ('{}', ${OLD})`);

  await db.transaction((tx) => outgoing(tx).send("shop", "t", null));
  assert.equal(warnings(), 1);

  await open(t);
  t.mock.timers.tick(60_000);
  await until(() => warnings() === 2);
});
