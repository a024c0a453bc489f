// A value arrives unchanged, or is refused.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";

import Sqlite from "libsql";
import { outgoing, Receiver, SQLiteDatabase } from "message-hub";
import { deliver, HubServer } from "message-hub/testing";

import { pullService, until } from "./support.mjs";

const { parse } = await import(new URL("json.js", import.meta.resolve("message-hub")));

const server = await HubServer.start();
const folder = mkdtempSync(join(tmpdir(), "values-"));
after(async () => {
  await server.close();
  rmSync(folder, { recursive: true });
});

const INTEGERS = { min: -(2n ** 63n), others: [2n ** 63n - 1n, 2n ** 64n - 1n, 2n ** 53n, 2 ** 53 - 1] };

test("only an integer beyond the safe ones is read as a bigint", () => {
  assert.equal(parse("-9007199254740993"), -9007199254740993n);
  assert.deepEqual(parse('{"a": 9007199254740993 }'), { a: 9007199254740993n });
  assert.deepEqual(parse('[9007199254740991, 0.30000000000000004, 1e30, "9007199254740993,"]'), [
    9007199254740991,
    0.30000000000000004,
    1e30,
    "9007199254740993,",
  ]);
});

test("64-bit integers survive each way to send", async () => {
  const hub = await pullService(server, "sender");
  const file = join(folder, "sender.db");
  const connection = new Sqlite(file);
  connection.exec("PRAGMA busy_timeout = 60000; PRAGMA journal_mode = WAL");
  const database = new SQLiteDatabase(connection);
  const seen = {};
  const receiver = new Receiver({ database }).on("*", ({ type, content }) => (seen[type] = content));
  server.consume("sender", receiver);

  await Promise.all(["merged", "neighbour"].map((type) => hub.send("sender", type, INTEGERS)));
  await database.outbox(hub, (_, outbox) => outbox.send("sender", "held", INTEGERS));
  await database.transaction((db) => outgoing(db).send("sender", "row", INTEGERS));
  server.relay(file, { sender: "sender" });

  assert.deepEqual(await hub.request("sender", "request", INTEGERS), INTEGERS);
  await until(() => Object.keys(seen).length === 5);
  for (const [type, content] of Object.entries(seen)) assert.deepEqual(content, INTEGERS, type);
});

test("64-bit integers survive in a saga's replies and signals", async () => {
  const hub = await pullService(server, "saga");
  let context;
  const receiver = new Receiver()
    .on("pay", ({ content }) => content)
    .on("ship", ({ saga }) => void (context = saga));
  server.consume("saga", receiver);

  const call = (type) => ({ message_type: type, content: INTEGERS });
  const id = await hub.startSaga([
    { name: "pay", target_service: "saga", action: call("pay"), compensation: call("pay") },
    { name: "approve", wait: { timeout_seconds: 600 } },
    { name: "ship", target_service: "saga", action: call("ship") },
  ]);
  await hub.signalSaga("approve", { id, value: INTEGERS });

  await until(() => context);
  assert.deepEqual([context.replies.pay, context.signals.approve], [INTEGERS, INTEGERS]);
});

test("a repeat gets the 64-bit integers that once has stored", async () => {
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  const echo = database.once(({ content }) => content);

  for (const content of [INTEGERS, "a repeat"])
    assert.deepEqual(await deliver(new Receiver().on("t", echo), "t", content, { id: "one" }), INTEGERS);
});

test("bytes and errors are refused with their path", async () => {
  const hub = server.client("refused");
  const error = Object.assign(new Error("no such file"), { code: "ENOENT" });

  for (const [value, type] of [
    [new Uint8Array([104, 105]), "Uint8Array"],
    [error, "Error"],
  ]) {
    await assert.rejects(hub.send("a", "t", { files: [null, { value }] }), {
      name: "TypeError",
      message: `content.files[1].value is of the type ${type}, which JSON does not have`,
    });
  }
});
