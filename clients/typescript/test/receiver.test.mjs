// A receiver, its inbox and its database, without a hub.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";

import express from "express";
import Sqlite from "libsql";
import { MemoryInbox, outgoing, Receiver, Reject, Retry, schemaSql, SQLiteDatabase } from "message-hub";
import { deliver } from "message-hub/testing";

import { until } from "./support.mjs";

test("a receiver serves nothing without a valid secret", () => {
  for (const secret of [undefined, "", "short", "not-base64-but-long-enough-to-be-a-secret"]) {
    assert.throws(() => new Receiver({ secret }).express(), /signing secret/);
  }
});

test("a body parser in front of the receiver is named as the cause", async (t) => {
  const receiver = new Receiver({ secret: "A".repeat(32) });
  const server = express().set("env", "test").use(express.json(), receiver.express()).listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  const request = { method: "POST", body: "{}", headers: { "content-type": "application/json" } };
  const response = await fetch(`http://127.0.0.1:${server.address().port}`, request);
  assert.match(await response.text(), /before express.json/);
});

test("a transaction fails if the rollback of a nested one has undone its own statements", async () => {
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  const outer = database.transaction(async (db) => {
    const steps = new EventEmitter();
    const nested = database.transaction(
      () => {
        steps.emit("begun");
        return once(steps, "never");
      },
      { within: db },
    );
    await once(steps, "begun");
    db.exec("CREATE TABLE orders (id)");
    steps.emit("error", new Error("nested"));
    await assert.rejects(nested, /nested/);
  });
  await assert.rejects(outer, /has ended/);
});

test("a prepared statement works in later transactions, but not between them", async () => {
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  const statement = await database.transaction((db) => db.prepare("SELECT 7").raw());
  assert.throws(() => statement.get(), /has ended/);
  assert.deepEqual(await database.transaction(() => statement.get()), [7]);
});

test("an inbox above its bytes drops old replies, but remembers their messages", () => {
  const inbox = new MemoryInbox(10, 5000);
  for (const id of "abc") inbox.set(id, "1".repeat(1000));
  assert.match(inbox.get("a"), /dropped/);
  assert.equal(inbox.get("b").length, 1000);
});

test("a full inbox forgets its oldest message", () => {
  const inbox = new MemoryInbox(2);
  for (const id of "abc") inbox.set(id, "1");
  assert.deepEqual(
    [..."abc"].map((id) => inbox.get(id)),
    [undefined, "1", "1"],
  );
});

test("once awaits a returned list of promises, and fails for a promise elsewhere", async () => {
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  const late = (db) => setTimeout(20).then(() => db.prepare("SELECT 7 AS n").get().n);
  assert.deepEqual(await database.once((_, db) => [late(db)])({ id: "a" }), [7]);
  await assert.rejects(database.once(() => ({ work: setTimeout(1) }))({ id: "b" }), /await it/);
});

test("a transaction of its own survives the rollback of the one that started it", async () => {
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  let independent;
  const failing = database.transaction(() => {
    independent = database.transaction(() => 7, { within: null });
    throw new Error("failed");
  });
  await assert.rejects(failing, /failed/);
  assert.equal(await independent, 7);
});

const run = (handler) => deliver(new Receiver().on("t", handler), "t", null, { id: "m7" });
const settle = (...reasons) => Promise.allSettled([1, ...reasons.map((reason) => Promise.reject(reason))]);

test("a rejection among returned results is the handler's failure", async () => {
  await assert.rejects(
    run(() => settle(new Reject("no"), new Error("bug"))),
    /bug/,
  );
  await assert.rejects(
    run(async () => ({ results: await settle(new Error("bug")) })),
    /bug/,
  );
  await run(() => settle());
});

test("a rejection without an Error stays a reply, and the log names its message", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  await run(() => settle());
  await run(() => [{ id: 7, status: "rejected", reason: "sold out" }]);
  assert.equal(warn.mock.callCount(), 0);

  const reply = [{ status: "rejected", reason: "sold out" }];
  assert.deepEqual(await run(() => reply), reply);
  await run(async () => ({ results: await settle(undefined, { code: 500 }) }));

  assert.equal(warn.mock.callCount(), 2);
  assert.match(warn.mock.calls[1].arguments[0], /m7 counts as done.*allSettled/);
});

test("a returned class of errors is a failure", async () => {
  for (const result of [Retry, Reject, Error]) {
    await assert.rejects(
      run(() => result),
      /returned the class/,
    );
  }
});

test("a returned iterator whose callbacks have not run is a failure", async () => {
  const lazy = [1].values().map(String);

  for (const result of [lazy, { lazy }]) {
    await assert.rejects(
      run(() => result),
      /run it to its end/,
    );
  }
});

test("outgoing follows a synchronous transaction, and warns once if no relay runs", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const db = new Sqlite(":memory:");
  db.exec(schemaSql("sqlite"));
  db.exec("INSERT INTO hub_outgoing (message, created_at) VALUES ('{}', datetime('now', '-2 minutes'))");
  const send = db.transaction((...contents) =>
    contents.forEach((content) => outgoing(db).send("a", "t", content)),
  );

  send(1);
  assert.throws(() => send(2, new Map()), /Map/);
  assert.throws(() => outgoing(db).send("a", "t", 3), /has not begun/);
  assert.deepEqual(db.prepare("SELECT message ->> 'content' FROM hub_outgoing").pluck().all(), [null, 1]);

  await until(() => warn.mock.callCount() === 1);
  assert.match(warn.mock.calls[0].arguments[0], /message-hub relay/);
});
