// Sagas that start with a commit and announce their end, and direct writes that do neither.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, test } from "node:test";

import Sqlite from "libsql";
import { Hub, outgoing, Receiver, Reject, SQLiteDatabase } from "message-hub";
import { HubServer } from "message-hub/testing";

import { pullService, recordingLogger } from "./support.mjs";

const server = await HubServer.start();
after(() => server.close());

const hub = await pullService(server, "shop");
const file = join(server.folder, "app.db");
const database = new SQLiteDatabase(new Sqlite(file, { timeout: 30_000 }));
const ends = [];
const receiver = new Receiver()
  .on("charge", ({ content }) => (content > 100 ? new Reject("declined") : content))
  .on("ended", ({ content }) => void ends.push(content));
server.consume("shop", receiver, { throwErrors: true });
server.relay(file, { sender: "shop" });

const charge = (content) => [
  { name: "pay", target_service: "shop", action: { message_type: "charge", content } },
];

test("the sender learns why its saga has ended", async () => {
  const id = await hub.startSaga(charge(500), { onEnd: { message_type: "ended", context: { order: 7 } } });
  await server.waitUntilIdle();

  assert.deepEqual(ends.splice(0), [
    {
      saga_id: id,
      status: "compensated",
      cause: "rejected",
      failed_step: "pay",
      rejection: "declined",
      replies: {},
      context: { order: 7 },
    },
  ]);
});

test("a key starts one saga, from the outbox or directly", async () => {
  const options = { idempotencyKey: "Zoë 7", timeoutSeconds: 600, onEnd: { message_type: "ended" } };
  await database.transaction((db) => outgoing(db).startSaga(charge(60), options));
  await server.waitUntilIdle();

  const [end] = ends.splice(0);
  assert.deepEqual(end.replies, { pay: 60 });
  assert.equal(await hub.startSaga(charge(60), options), end.saga_id);
});

test("a direct write warns once, and only without a key inside a transaction", async () => {
  const logger = recordingLogger();
  const direct = new Hub({ service: "shop", url: server.url, token: server.token, logger });
  const message = { sender_service: "shop", target_service: "shop", message_type: "charge", content: 1 };
  const keyless = async () => {
    await direct.request("shop", "charge", 1);
    await direct.startSaga(charge(1));
    await direct.transaction((transaction) => transaction.send("shop", "charge", 1));
  };

  await keyless();
  await database.transaction(async () => {
    await direct.send("shop", "charge", 1, { idempotencyKey: "send" });
    await direct.sendBatch([{ ...message, idempotency_key: "batch" }]);
    await direct.call("POST", "/messages?dry_run=true", message);
  });
  assert.deepEqual(logger.warnings, []);

  await database.transaction(() => keyless().then(keyless));
  assert.equal(logger.warnings.length, 3);
  assert.match(logger.warnings[0], /outgoing\(tx\).send/);
  assert.match(logger.warnings[1], /outgoing\(tx\).startSaga/);
});

test("an existing client uses a test hub until that is closed", async (t) => {
  const other = await HubServer.start();
  t.after(() => other.close());

  other.connect(hub);
  await assert.rejects(hub.call("GET", "/services/shop"), { status: 404 });

  await other.close();
  assert.equal((await hub.call("GET", "/services/shop")).name, "shop");
});

test("the test hub throws for a step that the receiver cannot read", async () => {
  await hub.startSaga([
    { name: "ship", target_service: "shop", action: { message_type: "ship", content: null } },
  ]);
  await assert.rejects(server.waitUntilIdle(), /no handler for the type ship/);
});
