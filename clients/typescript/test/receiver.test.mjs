// Mistakes in setting up a receiver.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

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

test("a nested transaction of SQLite fails, and does not block the next", async () => {
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  await assert.rejects(
    database.transaction(() => database.transaction(() => {})),
    /nested/,
  );
  assert.equal(await database.transaction(() => 7), 7);
});

test("a full inbox forgets its oldest message", () => {
  const inbox = new MemoryInbox(2);
  for (const id of "abc") inbox.set(id, "1");
  assert.deepEqual(
    [..."abc"].map((id) => inbox.get(id)),
    [undefined, "1", "1"],
  );
});
