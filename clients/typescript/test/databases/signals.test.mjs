// The signal of a step against its compensation.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { on } from "node:events";
import { after, beforeEach, test } from "node:test";
import { Worker } from "node:worker_threads";

import Sqlite from "libsql";
import {
  Hub,
  outgoing,
  PostgresDatabase,
  Receiver,
  Reject,
  SagaStepCompensated,
  SQLiteDatabase,
} from "message-hub";
import { DrizzleDatabase } from "message-hub/drizzle";
import { deliver } from "message-hub/testing";

import { deferred, recordingLogger, until } from "../support.mjs";
import { close, db, driver, isPostgres, migrate, query, url } from "./open.mjs";
import { payments } from "./payments.mjs";

await migrate();
const database = await DrizzleDatabase.open(db, new Hub({ service: "payments" }));
after(() => database.close().finally(close));

const runInDrizzle = (tx, sql) => query(sql, tx);
const effects = () => query("SELECT name FROM effects ORDER BY name");
const rows = async () => (await query("SELECT message FROM hub_outgoing")).map((row) => JSON.parse(row));
const states = () => query("SELECT state FROM hub_saga_step");
const signal = (options) => database.transaction((tx) => outgoing(tx).signalSaga("pay", options));

let id;
const act = (receiver) => deliver(receiver, "charge", null, { saga: { id, step: "pay", waits: true } });
const undo = (receiver, fields) =>
  deliver(receiver, "refund", null, {
    saga: { id, step: "pay", phase: "compensation", waits: true, ...fields },
  });

beforeEach(async () => {
  id = randomUUID();
  for (const table of ["effects", "hub_outgoing", "hub_saga_step"]) await query(`DELETE FROM ${table}`);
});

/** Keeps the next transaction of `source` open after its work, until `commit` is resolved. */
function holdNextTransaction(t, source) {
  const [isHeld, commit] = [deferred(), deferred()];
  const transaction = source.transaction.bind(source);
  const hold = (work, options) =>
    transaction(async (tx) => {
      const value = await work(tx);
      isHeld.resolve();
      await commit;
      return value;
    }, options);

  t.mock.method(source, "transaction", hold, { times: 1 });
  t.after(() => commit.resolve());
  return { isHeld, commit };
}

/** Starts each side in this thread, and resolves once PostgreSQL says that it waits for a lock. */
function postgresRival({ compensate, confirm }, source) {
  const blocked = `SELECT 1 FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE relation = 'hub_saga_step'::regclass AND wait_event_type = 'Lock'`;

  return async ({ type, id }) => {
    const result = type ? compensate(type, id) : source.transaction((tx) => confirm(tx, id));
    await until(async () => (await query(blocked)).length > 0);
    return { result };
  };
}

/** Starts each side in a worker. SQLite does not show who waits, but it shows that the lock is taken. */
async function sqliteRival(file) {
  const worker = new Worker(new URL("sqlite-worker.mjs", import.meta.url), { workerData: file });
  after(() => worker.terminate());
  const messages = on(worker, "message");
  const next = async () => (await messages.next()).value[0];
  const probe = new Sqlite(file, { timeout: 0 });
  await next();

  return async (job) => {
    worker.postMessage(job);
    await next();
    assert.throws(() => probe.exec("BEGIN IMMEDIATE"), /database is locked/);
    return { result: next() };
  };
}

const file = url.replace("file:", "");
const worker = isPostgres ? undefined : await sqliteRival(file);

/** `source` begins the transaction of the signal. */
const setups = { DrizzleDatabase: { database, source: database, run: runInDrizzle } };
if (isPostgres) setups["Drizzle's own transaction"] = { database, source: db, run: runInDrizzle };
if (driver === "node-postgres") {
  const plain = await PostgresDatabase.open(db.$client);
  setups.PostgresDatabase = { database: plain, source: plain, run: (tx, sql) => tx.query(sql) };
}
if (!isPostgres) {
  const plain = new SQLiteDatabase(new Sqlite(file, { timeout: 30_000 }));
  setups.SQLiteDatabase = { database: plain, source: plain, run: (tx, sql) => tx.exec(sql) };
}

for (const [name, { database, source, run }] of Object.entries(setups)) {
  const sides = payments(database, run);
  const startRival = worker ?? postgresRival(sides, source);

  for (const type of ["with once", "without once"]) {
    test(`${name}: a compensation ${type} waits for an open signal, and sees its payment`, async (t) => {
      const { isHeld, commit } = holdNextTransaction(t, source);
      const confirmed = source.transaction((tx) => sides.confirm(tx, id));
      await isHeld;

      const compensation = await startRival({ type, id });
      commit.resolve();
      await Promise.all([confirmed, compensation.result]);

      assert.deepEqual(await effects(), ["paid", "refunded"]);
      assert.deepEqual(await rows(), [{ saga_signal: { step: "pay", value: "ch_1" }, saga_id: id }]);
      assert.deepEqual(await states(), ["compensated"]);
    });

    test(`${name}: a signal waits for an open compensation ${type}, and is then too late`, async (t) => {
      const { isHeld, commit } = holdNextTransaction(t, database);
      const compensated = sides.compensate(type, id);
      await isHeld;

      const confirmation = await startRival({ id });
      commit.resolve();
      await compensated;

      assert.equal(await confirmation.result, false);
      assert.deepEqual([await effects(), await rows()], [["returned"], []]);
    });
  }
}

test("a signal that is rolled back leaves no record", async () => {
  const failed = database.transaction(async (tx) => {
    await outgoing(tx).signalSaga("pay", { id });
    throw new Error("after the signal");
  });

  await assert.rejects(failed, /after the signal/);
  assert.deepEqual([await states(), await rows()], [[], []]);
});

test("the action of a signalled step runs, and a later signal leaves its record alone", async () => {
  const receiver = new Receiver().on(
    "charge",
    database.once(() => "ch_1"),
  );

  await signal({ id });
  assert.deepEqual(await states(), ["signalled"]);
  assert.equal(await act(receiver), "ch_1");

  await signal({ id });
  assert.deepEqual(await states(), ["done"]);
});

test("a signalled step is compensated even if its action is then rejected", async (t) => {
  const refund = t.mock.fn();
  const receiver = new Receiver()
    .on(
      "charge",
      database.once(() => new Reject("declined")),
    )
    .on("refund", database.once(refund));

  await signal({ id });
  await assert.rejects(act(receiver), /declined/);
  await undo(receiver);
  await undo(receiver);
  assert.equal(refund.mock.callCount(), 1);
});

test("a refused step takes no signal by its id, even in capitals", async () => {
  await assert.rejects(
    act(
      new Receiver().on(
        "charge",
        database.once(() => new Reject("declined")),
      ),
    ),
    Reject,
  );

  await assert.rejects(signal({ id }), SagaStepCompensated);
  await assert.rejects(signal({ id: id.toUpperCase() }), { sagaId: id, step: "pay" });
  assert.deepEqual(await rows(), []);
});

test("a rejection, and a signal by key, neither check nor write a record", async () => {
  await undo(
    new Receiver().on(
      "refund",
      database.once(() => {}),
    ),
  );

  await signal({ id, reject: "declined" });
  await signal({ id: randomUUID(), reject: "declined" });
  await signal({ key: "order-7", sender: "shop" });
  assert.deepEqual([await states(), (await rows()).length], [["compensated"], 3]);
});

test("without once, the record is committed before the handler, which runs at every attempt", async () => {
  const seen = [];
  // Only the handler of the action names the database.
  const receiver = new Receiver()
    .on(
      "charge",
      database.once(() => {}),
    )
    .on("refund", async () => {
      seen.push(...(await states()));
      if (seen.length === 1) throw new Error("the provider is down");
    });

  await assert.rejects(undo(receiver), /the provider is down/);
  await undo(receiver);
  assert.deepEqual(seen, ["compensated", "compensated"]);
});

test("without once, the compensation of a step that does not wait leaves no record", async () => {
  await undo(
    new Receiver({ database }).on("refund", () => {}),
    { waits: undefined },
  );
  assert.deepEqual(await states(), []);
});

test("without once, an action is rejected after its compensation", async () => {
  let charges = 0;
  const receiver = new Receiver({ database }).on("charge", () => void charges++).on("refund", () => {});

  await act(receiver);
  await undo(receiver);

  await assert.rejects(act(receiver), /compensated already/);
  assert.equal(charges, 1);
});

test("a once inside another function still compensates once, with the action's reply", async () => {
  const refunded = [];
  let isDown = true;
  const refund = database.once(({ saga }) => {
    if (isDown) throw new Error("the provider is down");
    refunded.push(saga.replies.pay);
  });
  const receiver = new Receiver()
    .on(
      "charge",
      database.once(() => "ch_1"),
    )
    .on("refund", (message) => refund(message));

  await act(receiver);
  await assert.rejects(undo(receiver), /the provider is down/);
  isDown = false;
  await undo(receiver);
  await undo(receiver);
  assert.deepEqual(refunded, ["ch_1"]);
});

test("a once inside another function compensates an action that only the hub knows of", async (t) => {
  const refund = t.mock.fn();
  const receiver = new Receiver({ database }).on("refund", (message) => database.once(refund)(message));

  await undo(receiver, { id: randomUUID() });
  assert.equal(refund.mock.callCount(), 0);
  await undo(receiver, { replies: { pay: "ch_1" } });
  assert.equal(refund.mock.callCount(), 1);
});

test("a receiver without a database warns once that it cannot record a compensation", async () => {
  const logger = recordingLogger();
  const receiver = new Receiver({ logger }).on("refund", () => "refunded");

  assert.deepEqual([await undo(receiver), await undo(receiver)], ["refunded", "refunded"]);
  assert.equal(logger.warnings.length, 1);
  assert.match(logger.warnings[0], /new Receiver\(\{ database \}\)/);
});

test("an application that has only hub_outgoing can signal by id", async (t) => {
  await query("DROP TABLE hub_saga_step");
  t.after(migrate);

  await db.transaction((tx) => outgoing(tx).signalSaga("approve", { id }));
  assert.deepEqual(await rows(), [{ saga_signal: { step: "approve" }, saga_id: id }]);
});

test("without the table of steps, a compensation without once runs with a warning", async (t) => {
  await query("DROP TABLE hub_saga_step");
  t.after(migrate);
  const logger = recordingLogger();

  assert.equal(await undo(new Receiver({ database, logger }).on("refund", () => "refunded")), "refunded");
  assert.match(logger.warnings.join(), /there is no table hub_saga_step/);
});
