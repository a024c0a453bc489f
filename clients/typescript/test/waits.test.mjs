// Sagas that have a key, wait for signals, and are aborted.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { after, beforeEach, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import Sqlite from "libsql";
import { Hub, outgoing, Receiver, SagaStepCompensated, SQLiteDatabase } from "message-hub";
import { deliver, HubServer } from "message-hub/testing";

import { deferred, proxyTo, pullService, recordingLogger, until } from "./support.mjs";

const server = await HubServer.start();
const consumers = [];
after(() => Promise.all(consumers).finally(() => server.close()));

const hub = await pullService(server, "shop");
const file = join(server.folder, "app.db");
const connection = new Sqlite(file, { timeout: 30_000 });
const database = new SQLiteDatabase(connection);

const handled = [];
const ends = [];
const record = database.once(({ type, saga }) => void handled.push([type, saga.signals]));
const receiver = new Receiver().on("ended", ({ content }) => void ends.push(content));
for (const type of ["charge", "refund", "ship"]) receiver.on(type, record);
server.consume("shop", receiver, { throwErrors: true });
server.relay(file, { sender: "shop" });

const message = (type) => ({ message_type: type, content: null });
const wait = { timeout_seconds: 3600 };
const checkout = [
  { name: "pay", target_service: "shop", action: message("charge"), compensation: message("refund"), wait },
  { name: "approve", wait },
  { name: "ship", target_service: "shop", action: message("ship"), pivot: true },
];
const onEnd = { message_type: "ended" };
const commit = (work) => database.transaction((db) => work(outgoing(db)));

let key;
const start = () => commit((outbox) => outbox.startSaga(checkout, { key, onEnd }));

beforeEach(() => {
  key = `Zoë & ${randomUUID()}`;
  handled.length = ends.length = 0;
});

async function ended() {
  await server.waitUntilIdle();
  assert.equal(ends.length, 1);
  return ends.pop();
}

test("a saga waits for the signals from an outbox, and passes their values on", async () => {
  await start();
  await server.waitUntilIdle();
  assert.deepEqual([handled, ends], [[["charge", {}]], []]);

  const [{ id }] = await hub.findSagas(key);
  await commit((outbox) => outbox.signalSaga("approve", { key, value: { by: "sales" } }));
  await commit((outbox) => outbox.signalSaga("pay", { id, value: "ch_1" }));

  const signals = { pay: "ch_1", approve: { by: "sales" } };
  const end = await ended();
  assert.deepEqual([end.status, end.signals, handled.at(-1)], ["completed", signals, ["ship", signals]]);
});

test("an abort from an outbox compensates the saga, and a later payment learns of that", async () => {
  await start();
  await server.waitUntilIdle();
  await commit((outbox) => outbox.abortSaga({ key }));

  const { saga_id: id, cause } = await ended();
  assert.deepEqual([cause, handled.at(-1)], ["aborted", ["refund", {}]]);
  await assert.rejects(
    commit((outbox) => outbox.signalSaga("pay", { id })),
    SagaStepCompensated,
  );
  await assert.rejects(hub.signalSaga("pay", { id }), { code: "HUB-1705" });
});

test("a key starts another saga only after its last one was compensated", async () => {
  const first = await hub.startSaga(checkout, { key });
  await assert.rejects(
    hub.startSaga(checkout, { key }),
    ({ code, problem }) => code === "HUB-1704" && problem.saga_id === first,
  );

  await hub.abortSaga({ key });
  await hub.waitForSaga(first);
  const second = await hub.startSaga(checkout, { key });
  await hub.abortSaga({ id: second });
  await server.waitUntilIdle();

  const found = (await hub.findSagas(key)).map(({ id, status }) => [id, status]);
  assert.deepEqual(found, [
    [second, "compensated"],
    [first, "compensated"],
  ]);
  assert.deepEqual(await hub.findSagas(key, { sender: "other" }), []);
});

test("another service signals by the sender's key, directly or from its outbox", async () => {
  await pullService(server, "market");
  const market = server.client("market");
  const id = await market.startSaga(checkout, { key });

  await hub.signalSaga("pay", { key, sender: "market", value: 1 });
  await assert.rejects(hub.signalSaga("pay", { id, value: 2 }), { code: "HUB-1706" });
  await commit((outbox) => outbox.signalSaga("approve", { key, sender: "market", reject: "too dear" }));
  await server.waitUntilIdle();

  const { status, cause } = await hub.waitForSaga(id);
  assert.deepEqual([status, cause], ["compensated", "rejected"]);
});

test("a direct signal or abort by key warns inside a transaction", async () => {
  const logger = recordingLogger();
  const direct = new Hub({ service: "shop", url: server.url, token: server.token, logger });
  await hub.startSaga(
    [
      { name: "pay", wait },
      { name: "approve", wait },
    ],
    { key },
  );

  await database.transaction(async () => {
    await direct.signalSaga("pay", { key });
    await direct.abortSaga({ key });
  });
  assert.match(logger.warnings.join(), /outgoing\(tx\).signalSaga.*outgoing\(tx\).abortSaga/);
});

test("the test hub signals a saga, and lets its next wait time out", async () => {
  await start();
  await server.signalSaga("pay", { key, value: "ch_1" });
  await server.expireWait("approve", { key });

  const { cause, failed_step: step } = await ended();
  assert.deepEqual([cause, step, handled.at(-1)], ["timeout", "approve", ["refund", { pay: "ch_1" }]]);
});

test("the test hub rejects a step, and aborts the next saga of the key", async () => {
  await start();
  await server.signalSaga("approve", { key, reject: "too dear" });
  const { cause, rejection } = await ended();
  assert.deepEqual([cause, rejection], ["rejected", "too dear"]);

  await start();
  await server.abortSaga({ key });
  assert.equal((await ended()).cause, "aborted");
});

test("the test hub says why it cannot end a wait", async () => {
  await assert.rejects(server.expireWait("pay", { key, timeoutMs: 1 }), /no saga has this key/);

  const id = await hub.startSaga(checkout, { key });
  await assert.rejects(server.expireWait("approve", { id, timeoutMs: 1 }), /still at the step pay/);
  await assert.rejects(server.expireWait("ship", { id }), /has no step ship that waits/);

  await server.abortSaga({ id });
  await assert.rejects(server.expireWait("pay", { id }), { code: "HUB-1702" });
  await server.waitUntilIdle();
});

/** Aborts a saga while `handler` runs its action. The consumer extends its lease three times a second. */
async function abortDuring(t, handler, wrap = (handler) => handler) {
  const service = `worker-${randomUUID()}`;
  await pullService(server, service);
  const logger = recordingLogger();
  const [begun, refunded] = [deferred(), deferred()];
  const events = [];
  const worker = new Receiver()
    .on(
      "charge",
      wrap(async (message) => {
        begun.resolve();
        try {
          return await handler(message, { extensions, logger });
        } finally {
          events.push("action");
        }
      }),
    )
    .on("refund", () => refunded.resolve(void events.push("compensation")));

  const { url, requests } = await proxyTo(t, server.url);
  const count = () => requests.filter((request) => request.url.endsWith("/extend")).length;
  async function extensions(more) {
    const goal = count() + more;
    await until(() => count() >= goal);
  }

  const stop = new AbortController();
  const client = new Hub({ service, url, token: server.token, logger });
  consumers.push(client.consume(worker, { leaseSeconds: 1, signal: stop.signal }));
  t.after(() => stop.abort());

  const step = {
    name: "pay",
    target_service: service,
    action: message("charge"),
    compensation: message("refund"),
  };
  const id = await hub.startSaga([step, { name: "approve", wait }]);
  await begun;
  await hub.abortSaga({ id });
  await refunded;
  return { events, logger, saga: await hub.waitForSaga(id) };
}

for (const [name, wrap] of [
  ["a handler", (handler) => handler],
  ["a handler in once", (handler) => database.once(handler)],
]) {
  test(`an abort stops ${name} that uses its signal, and the compensation waits for its end`, async (t) => {
    let reason;
    const { events, logger, saga } = await abortDuring(
      t,
      async ({ signal }, { extensions }) => {
        await once(signal, "abort");
        reason = signal.reason.message;
        await extensions(1);
        await setTimeout(60_000, undefined, { signal });
      },
      wrap,
    );

    assert.match(reason, /aborted/);
    assert.deepEqual([events, saga.status], [["action", "compensation"], "compensated"]);
    assert.equal(logger.warnings.filter((text) => /waits for its handler/.test(text)).length, 1);
  });
}

test("a handler that does not use its signal finishes after an abort, and its reply counts", async (t) => {
  const { saga } = await abortDuring(t, async (_, { logger }) => {
    await until(() => logger.warnings.some((text) => /will compensate \(aborted\)/.test(text)));
    return "ch_1";
  });

  assert.deepEqual([saga.status, saga.steps[0].reply], ["compensated", "ch_1"]);
});

test("deliver passes signals on, and has none by default", async () => {
  const echo = new Receiver().on("echo", ({ saga }) => saga.signals);
  const saga = { id: randomUUID(), step: "ship" };

  assert.deepEqual(await deliver(echo, "echo", null, { saga }), {});
  assert.deepEqual(await deliver(echo, "echo", null, { saga: { ...saga, signals: { pay: 1 } } }), { pay: 1 });
});

test("pruning keeps compensated and refused steps for 90 days longer than others", async () => {
  const id = await hub.startSaga([{ name: "approve", wait }]);
  await hub.abortSaga({ id });
  await hub.waitForSaga(id);

  const insert = connection.prepare("INSERT INTO hub_saga_step VALUES (datetime('now', ?), ?, ?, ?, NULL)");
  for (const state of ["done", "signalled", "compensated", "refused"]) {
    for (const days of [129, 131]) insert.run(`-${days} days`, id, `${state}-${days}`, state);
  }

  await database.prune({ hub });
  const kept = connection.prepare("SELECT step FROM hub_saga_step WHERE saga_id = ? ORDER BY step").all(id);
  assert.deepEqual(
    kept.map(({ step }) => step),
    ["compensated-129", "refused-129"],
  );
});
