// Mistakes that show when a handler is registered, or before a transaction commits.

import assert from "node:assert/strict";
import { test } from "node:test";

import Sqlite from "libsql";
import {
  Database,
  outgoing,
  Participant,
  Receiver,
  Retry,
  SagaStepCompensated,
  schemaSql,
  SQLiteDatabase,
} from "message-hub";
import { deliver } from "message-hub/testing";
import { z } from "zod";

import { recordingLogger } from "./support.mjs";

const database = new SQLiteDatabase(new Sqlite(":memory:"));
const handler = () => {};

test("a handler that can never run is refused when it is registered", () => {
  const receiver = new Receiver();

  assert.throws(() => receiver.on(["a", "b"], handler), /write receiver.on/);
  assert.throws(() => receiver.on("t", handler, z.int()), /must be a function/);
  assert.throws(() => receiver.on("t", z.int(), handler, handler), /write receiver.on/);
  assert.throws(() => receiver.on("t", async function* () {}), /is a generator/);
  assert.throws(() => receiver.on("t", class {}), /is a class/);
  assert.throws(() => receiver.on("t", database.once), /once needs the handler/);
  assert.throws(() => database.once(z.int(), handler), /schema, database.once/);
  assert.throws(() => database.once(receiver.on("t", handler)), /schema, database.once/);
  assert.throws(() => new Receiver({ inbox: database }), /use database.once/);
  assert.throws(
    () => new Participant(database, { prepare: handler, *commit() {}, abort: handler }),
    /is a generator/,
  );
});

test("a handler that expects a transaction without once causes a warning, and still runs", async () => {
  const logger = recordingLogger();
  const withTransaction = (_, tx) => tx !== undefined;
  const receiver = new Receiver({ database, logger }).on("wrapped", database.once(withTransaction));
  assert.deepEqual(logger.warnings, []);

  receiver.on("plain", withTransaction);
  assert.match(logger.warnings[0], /of plain .* wrap it in database.once/);
  assert.equal(await deliver(receiver, "plain"), false);
});

test("a second once, a raw connection and the bare steps of a participant cause warnings", (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  database.once(database.once(handler));
  new Receiver({ database: new Sqlite(":memory:"), participant: { prepare: handler } });

  const [twice, connection, steps] = warn.mock.calls.map((call) => call.arguments[0]);
  assert.match(twice, /database.once twice/);
  assert.match(connection, /not your ORM or pool/);
  assert.match(steps, /new Participant/);
});

test("a retry of only this message needs a delay", () => {
  assert.throws(() => new Retry({ onlyThis: true }), /needs a delay/);
});

test("outgoing refuses a message that no hub accepts", async () => {
  const send = (...args) => database.transaction((db) => outgoing(db).send(...args));

  await assert.rejects(send("Mail", "t", null), /service or topic must match/);
  await assert.rejects(send("mail", { id: 7 }), /type must be a string/);
  await assert.rejects(send("mail", "t"), /content must be a JSON value/);
  await assert.rejects(send("mail", "t", "x".repeat(5_000_000)), /too large: the hub takes up to 1 MiB/);
  for (const [options, error] of [
    [{ expiresAt: "2026-11-23T08:55:00" }, /with a time zone/],
    [{ priority: 10 }, /priority must/],
    [{ tenant: "" }, /tenant must be a string of 1 to 128/],
    [{ delaySeconds: 0.5 }, /whole number/],
    [{ deliverAt: Date.now() }, /must be a Date/],
    [{ metadata: { correlation_id: 7 } }, /correlation_id must be a string/],
    [{ orderingKey: "7", delaySeconds: 0 }, /cannot be combined/],
  ]) {
    await assert.rejects(send("mail", "t", null, options), error);
  }

  await send("mail", "t", null, { priority: 0, deliverAt: new Date(), delaySeconds: null });
});

test("outgoing refuses a saga that no hub accepts", async () => {
  const start = (...args) => database.transaction((db) => outgoing(db).startSaga(...args));
  const action = { message_type: "t", content: null };
  const step = (name, fields) => ({ name, target_service: "shop", action, ...fields });
  const twenty = Array.from({ length: 20 }, (_, index) => step(`s${index}`));
  const pivot = step("ship", { pivot: true });
  const wait = { timeout_seconds: 7_776_000 };
  const undone = step("pay", { compensation: action });

  for (const [steps, error] of [
    [[], /1 to 20 steps/],
    [[...twenty, pivot], /1 to 20 steps/],
    [[step("a"), step("a")], /name of an earlier step/],
    [[step("a", { compensate: action })], /unknown option: compensate/],
    [[step("a", { action: { message_type: "t" } })], /steps\[0\].action.content must/],
    [[pivot, step("a", { pivot: true })], /second pivot/],
    [[pivot, step("a", { compensation: action })], /would never be sent/],
    [[step("a", { action: { ...action, content: "ä".repeat(33_000) } })], /64 KiB/],
    [[undone, step("a"), step("b")], /ambiguous among a, b/],
    [[undone, step("a", { pivot: false }), step("b")], /ambiguous among a, b/],
    [[{ name: "a" }], /steps\[0\] needs an action or a wait/],
    [[{ name: "a", action }], /steps\[0\].target_service must/],
    [[{ name: "a", wait, target_service: "shop" }], /target_service needs an action/],
    [[{ name: "a", wait, compensation: action }], /compensation needs an action/],
    [[{ name: "a", wait: {} }], /wait.timeout_seconds must/],
    [[{ name: "a", wait: { timeout_seconds: 7_776_001 } }], /wait.timeout_seconds must/],
    [[{ ...pivot, wait }], /cannot wait/],
    [[pivot, { name: "a", wait }], /cannot wait/],
  ]) {
    await assert.rejects(start(steps), error);
  }
  await assert.rejects(start([pivot], { timeoutSeconds: 0 }), /timeoutSeconds must/);
  await assert.rejects(start([pivot], { idempotencyKey: "" }), /idempotencyKey must/);
  await assert.rejects(start([pivot], { key: 7 }), /key must be a string/);
  await assert.rejects(start([pivot], { tenant: "a\nb" }), /tenant must have no control/);
  await assert.rejects(start([pivot], { onEnd: { messageType: "t" } }), /onEnd can have message_type/);

  await start([undone, step("a"), { name: "b", wait }, step("c")]);
  await start([undone, step("a"), pivot, step("b")]);
  await start([undone, step("a", { pivot: false }), step("b", { pivot: false })]);
  await start(twenty, { timeoutSeconds: 604_800, onEnd: { message_type: "t" } });
  await start([step("a", { wait }), { name: "b", wait }, pivot], { key: "k".repeat(128) });
});

test("outgoing refuses a signal or an abort that no hub accepts", async () => {
  const signal = (...args) => database.transaction((db) => outgoing(db).signalSaga(...args));
  const abort = (options) => database.transaction((db) => outgoing(db).abortSaga(options));
  const key = "order-7";

  for (const [options, error] of [
    [{ value: 1 }, /its key or its id/],
    [{ id: key }, /id must be a UUID/],
    [{ key: "a\nb" }, /key must have no control/],
    [{ key, value: false, reject: "no" }, /value cannot be combined with reject/],
    [{ key, reject: "" }, /reject must be a string of 1 to 1024/],
    [{ key, reject: true }, /reject must be a string/],
    [{ key, value: "ä".repeat(2048) }, /value must have at most 4096 bytes/],
    [{ key, value: JSON.parse("[".repeat(129) + "]".repeat(129)) }, /value must be nested at most 128/],
    [{ key, value: handler }, /value must be a JSON value/],
    [{ key, sender: "Shop" }, /sender must match/],
    [{ key, rejected: "no" }, /unknown option: rejected/],
  ]) {
    await assert.rejects(signal("pay", options), error);
  }
  await assert.rejects(signal("Pay", { key }), /the step must match/);
  await assert.rejects(abort({}), /its key or its id/);
  await assert.rejects(abort({ id: key }), /id must be a UUID/);

  await signal("pay", { key, value: "ä".repeat(2047) });
});

test("with a synchronous driver, a signal is inserted or throws before it returns", () => {
  const connection = new Sqlite(":memory:");
  const id = crypto.randomUUID();
  connection.exec(schemaSql("sqlite"));
  connection.exec(`INSERT INTO hub_saga_step (saga_id, step, state) VALUES ('${id}', 'pay', 'compensated')`);

  connection.transaction(() => {
    assert.throws(() => outgoing(connection).signalSaga("pay", { id }), SagaStepCompensated);
    outgoing(connection).signalSaga("approve", { id });
    connection.exec("DROP TABLE hub_saga_step");
    outgoing(connection).signalSaga("pack", { id });
  })();

  const rows = connection.prepare("SELECT message FROM hub_outgoing ORDER BY id").all();
  assert.deepEqual(
    rows.map(({ message }) => JSON.parse(message).saga_signal.step),
    ["approve", "pack"],
  );
});

test("a pool causes a warning only if transactions hold all of it for long", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const logger = recordingLogger();
  const pool = { options: { max: 1 } };
  const pooled = new Database({
    dialect: "postgres",
    pool,
    transaction: (work) => work({}),
    query: () => [],
  });
  const receiver = new Receiver({ logger }).on("hold", ({ content }) =>
    pooled.transaction(() => t.mock.timers.tick(content)),
  );

  await deliver(receiver, "hold", 9000);
  await deliver(receiver, "hold", 9000);
  assert.deepEqual(logger.warnings, []);

  await deliver(receiver, "hold", 10_000);
  assert.match(logger.warnings[0], /query through `tx`/);
});
