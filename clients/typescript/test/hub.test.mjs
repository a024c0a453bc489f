// The client against a real node.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { after, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { Hub, Receiver } from "message-hub";
import { HubServer } from "message-hub/testing";

import { pullService, recordingLogger, until } from "./support.mjs";

const server = await HubServer.start();
after(() => server.close());

test("import and require give the same classes", () => {
  assert.equal(createRequire(import.meta.url)("message-hub").Hub, Hub);
});

test("the client sends in every way", async () => {
  const hub = await pullService(server, "shop");
  await hub.createTopic("orders");
  await hub.subscribe("orders", { message_types: ["pub*"] });
  const seen = [];
  const receiver = new Receiver().on("*", ({ type, content }) => {
    seen.push(type);
    return content;
  });
  server.consume("shop", receiver);

  await hub.send("shop", "sent", null, { expiresAt: new Date(Date.now() + 600_000) });
  await hub.publish("orders", "published", null, { orderingKey: "k" });
  await hub.publish("orders", "filtered", null);
  await hub.transaction((transaction) => transaction.send("shop", "committed", null));
  assert.equal(await hub.request("shop", "requested", 0), 0);
  await assert.rejects(hub.request("shop", "large", "x".repeat(70_000)), {
    name: "ReplyError",
    messageStatus: "delivered",
  });
  await server.waitUntilIdle();
  assert.deepEqual(seen.sort(), ["committed", "large", "published", "requested", "sent"]);
});

test("a saga starts once for its key, and outlasts the wait for it", async () => {
  const hub = await pullService(server, "saga");
  const steps = [{ name: "pay", target_service: "saga", action: { message_type: "pay", content: null } }];
  const options = { idempotencyKey: "order-7", timeoutSeconds: 600 };
  const id = await hub.startSaga(steps, options);
  assert.equal(await hub.startSaga(steps, options), id);
  const open = await hub.waitForSaga(id, { timeoutMs: 100 });
  assert.equal(open.status, "running");
  assert.equal(Date.parse(open.expires_at) - Date.parse(open.created_at), 600_000);
  await assert.rejects(server.waitUntilIdle({ timeoutMs: 100 }), new RegExp(id));

  server.consume(
    "saga",
    new Receiver().on("pay", () => 7),
  );
  const ended = await hub.waitForSaga(id);
  assert.deepEqual([ended.status, ended.steps[0].reply], ["completed", 7]);
});

test("a schedule belongs to the client's service, and shows its next runs", async () => {
  const hub = await pullService(server, "reports");
  const message = { target_service: "reports", message_type: "build", content: null };
  const schedule = await hub.setSchedule("leap", {
    cron: "30 2 29 2 *",
    time_zone: "Europe/Berlin",
    message,
  });
  assert.equal(schedule.message.sender_service, "reports");
  assert.match(schedule.next_runs[0], /-02-29T02:30:00\+01:00$/);
});

test("a refusal has its code, fields and cure", async () => {
  const error = await server
    .client("a")
    .send("a", "t", 1, { priority: 10, orderingkey: "a" })
    .catch((error) => error);
  assert.equal(error.code, "HUB-1003");
  assert.deepEqual(error.errors.map(({ pointer }) => pointer).sort(), ["/orderingkey", "/priority"]);
  assert.match(error.cure, /Correct every field/);
});

test("a key names one message, whatever the order of the options", async () => {
  const hub = await pullService(server, "keys");
  const first = await hub.send("keys", "t", 1, { idempotencyKey: "日本 7", priority: 1, ttlSeconds: 60 });
  assert.equal(
    await hub.send("keys", "t", 1, { ttlSeconds: 60, priority: 1, idempotencyKey: "日本 7" }),
    first,
  );
});

test("null is no idempotency key, and an object is refused", async () => {
  const hub = await pullService(server, "no-key");
  const send = (idempotencyKey) => hub.send("no-key", "t", 1, { idempotencyKey });
  assert.notEqual(await send(null), await send(null));
  await assert.rejects(send({ id: 7 }), TypeError);
});

test("a request without a reply in time stays open", async () => {
  const hub = await pullService(server, "slow");
  await assert.rejects(hub.request("slow", "t", 1, { timeoutMs: 3000 }), {
    name: "ReplyTimeoutError",
    message: /waits for a consumer of slow/,
    messageStatus: "pending",
  });
  await assert.rejects(server.waitUntilIdle({ timeoutMs: 100 }), /slow: 1/);
});

test("a transaction with a participant that has no instance is rolled back", async () => {
  const hub = server.client("down");
  await hub.register({});
  await assert.rejects(
    hub.transaction((transaction) => transaction.enlist("down")),
    { name: "RolledBackError" },
  );
});

test("an outbox that no transaction holds is an error", async () => {
  await assert.rejects(
    server.client("a").outbox(async (outbox) => outbox.send("a", "t", 1)),
    /nothing was sent/,
  );
});

test("an outbox warns once if the hub cannot call its sender", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const worker = await pullService(server, "worker");
  const pushed = server.client("pushed");
  await pushed.register({ url: "http://127.0.0.1:1" });
  for (const hub of [worker, worker, server.client("unregistered"), pushed]) await hub.outbox(async () => {});
  assert.deepEqual(
    warn.mock.calls.map((call) => call.arguments[0].split(" ")[0]),
    ["worker", "unregistered"],
  );
});

test("content that JSON would empty is refused", async () => {
  const hub = server.client("a");
  for (const value of [
    Promise.resolve(1),
    { then() {} },
    { then() {}, toJSON: () => "a query" },
    { toJSON: () => NaN },
    [{ deep: [Infinity] }],
    new Map([[1, 2]]),
    new Set([1]),
    NaN,
    new Date(""),
    /a/,
    new Blob(["a"]),
  ]) {
    await assert.rejects(hub.send("a", "t", { value }), TypeError);
    await assert.rejects(
      hub.transaction((transaction) => transaction.enlist("a", { value })),
      TypeError,
    );
  }
});

test("a consumer of an unregistered service fails", async () => {
  await assert.rejects(server.client("nobody").consume(new Receiver().on("*", () => {})), {
    code: "HUB-1301",
  });
});

test("heartbeats register an instance again that was removed", { timeout: 60_000 }, async () => {
  const hub = server.client("alive");
  const { service } = await hub.register({
    url: "HTTP://127.0.0.1:80/hub/",
    health_check: { kind: "ttl", interval_s: 1 },
  });
  await hub.call("DELETE", `/services/alive/instances/${service.instances[0].id}`);
  let instances;
  do {
    await setTimeout(50);
    ({ instances } = await hub.call("GET", "/services/alive"));
  } while (instances.length === 0);
  assert.equal(instances[0].url, service.instances[0].url);
});

test("heartbeats that register again do not repeat the warnings", async (t) => {
  const logger = recordingLogger();
  const hub = new Hub({ service: "warned", url: server.url, token: server.token, logger });
  t.after(() => hub.close());
  const url = "http://127.0.0.1:1";
  await hub.register({ url });
  await hub.updateService("warned", { version: "1" });

  const { service } = await hub.register({ url, health_check: { kind: "ttl", interval_s: 1 }, version: "2" });
  // Twice, so that the client has certainly read the first response.
  for (let removals = 0; removals < 2; removals++) {
    await hub.call("DELETE", `/services/warned/instances/${service.instances[0].id}`);
    await until(async () => (await hub.call("GET", "/services/warned")).instances.length > 0);
  }

  assert.equal(logger.warnings.filter((text) => text.includes("`version` does not apply")).length, 1);
});

test("a batch is accepted whole or not at all, and once for its key", async () => {
  const hub = await pullService(server, "bulk");
  const message = { target_service: "bulk", message_type: "t", content: 1 };
  await assert.rejects(hub.sendBatch([message, { ...message, target_service: "nobody" }]), {
    name: "NotAcceptedError",
  });

  const send = () => hub.sendBatch([message, message], { idempotencyKey: "bulk" });
  assert.deepEqual(await send(), await send());
  assert.equal((await hub.call("GET", "/services/bulk/backlog")).depth, 2);
});

test("a held message with its own key is sent after earlier attempts were cancelled", async () => {
  const hub = await pullService(server, "keyed");
  const attempt = (commits) =>
    hub.outbox(async (outbox) => {
      outbox.send("keyed", "own", null, { idempotencyKey: "order-7" });
      outbox.send("keyed", "plain", null);
      const ids = await outbox.hold();
      if (commits) return;

      for (const id of ids) await hub.call("POST", `/messages/${id}/discard`);
      throw new Error("crash");
    });

  await assert.rejects(attempt(false), /crash/);
  await assert.rejects(attempt(false), /crash/);
  await attempt(true);

  const { items } = await hub.call("GET", "/messages?target_service=keyed");
  assert.deepEqual(
    items.map(({ status }) => status).filter((status) => status !== "cancelled"),
    ["pending", "pending"],
  );
});

test("a held outbox warns once about an ordering key, and about a missing database", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const hub = await pullService(server, "ordered");
  for (const number of [1, 2]) {
    await hub.outbox((outbox) => {
      outbox.send("ordered", "t", number, { orderingKey: "k" });
      return outbox.hold();
    });
  }

  const count = (text) => warn.mock.calls.filter((call) => call.arguments[0].includes(text)).length;
  assert.deepEqual([count("do not keep the order"), count("no `database`")], [1, 1]);
});
