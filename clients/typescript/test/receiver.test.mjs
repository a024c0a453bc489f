// A receiver, its inbox and its database, without a hub.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";

import express from "express";
import Sqlite from "libsql";
import { MemoryInbox, Receiver, SQLiteDatabase } from "message-hub";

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
    const nested = database.transaction(() => {
      steps.emit("begun");
      return once(steps, "never");
    });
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

test("work outside the context of a transaction survives its rollback", async () => {
  const outside = AsyncLocalStorage.snapshot();
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  let independent;
  const failing = database.transaction(() => {
    independent = outside(() => database.transaction(() => 7));
    throw new Error("failed");
  });
  await assert.rejects(failing, /failed/);
  assert.equal(await independent, 7);
});
