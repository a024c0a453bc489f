// Schemas, Fastify, and what a handler passes on without OpenTelemetry.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, test } from "node:test";

import Fastify from "fastify";
import Sqlite from "libsql";
import { outgoing, Receiver, SQLiteDatabase } from "message-hub";
import { deliver, HubServer } from "message-hub/testing";
import * as v from "valibot";
import { z } from "zod";

import { pullService } from "./support.mjs";

const server = await HubServer.start();
after(() => server.close());

const SCHEMAS = {
  zod: [
    z.object({ cards: z.record(z.string(), z.array(z.number())), count: z.number().default(1) }),
    "invalid_type",
  ],
  valibot: [
    v.objectAsync({ cards: v.record(v.string(), v.array(v.number())), count: v.optional(v.number(), 1) }),
    "number",
  ],
};

for (const [library, [schema, kind]] of Object.entries(SCHEMAS)) {
  test(`a handler gets the output of ${library}, and a rejection names no values`, async () => {
    const receiver = new Receiver().on("pay", schema, ({ content }) => content.count);

    assert.equal(await deliver(receiver, "pay", { cards: {} }), 1);
    await assert.rejects(deliver(receiver, "pay", { cards: { "ada@example.com": ["secret"] } }), {
      name: "Reject",
      message: `the content is invalid: cards.*.0 (${kind})`,
    });
  });
}

test("the Fastify plugin answers typed requests, and leaves other routes their parser", async (t) => {
  const secret = "A".repeat(32);
  const receiver = new Receiver({ secret }).on("echo", ({ content }) => content);
  const app = Fastify({ bodyLimit: 100 }).post("/own", async ({ body }) => body.name);
  app.register(receiver.fastify(), { prefix: "/hub" });
  t.after(() => app.close());
  const hub = server.client("web");
  await hub.register({
    url: `${await app.listen({ host: "127.0.0.1", port: 0 })}/hub`,
    signing_secret: secret,
  });

  assert.deepEqual(await hub.request("web", "echo", new Date(7), { reply: z.coerce.date() }), new Date(7));
  assert.equal(await hub.request("web", "echo", null), null);
  await assert.rejects(hub.request("web", "echo", {}, { reply: z.object({ id: z.int() }) }), {
    name: "ReplyError",
    message: "the reply is invalid: id (invalid_type)",
    messageStatus: "delivered",
  });

  assert.equal((await app.inject().post("/hub/messages").body({})).statusCode, 401);
  assert.equal((await app.inject().post("/own").body({ name: "Ada" })).body, "Ada");
});

test("each way to send passes on the trace and the correlation id, and a repeat stays a repeat", async () => {
  const hub = await pullService(server, "next");
  const file = join(server.folder, "app.db");
  const database = new SQLiteDatabase(new Sqlite(file, { timeout: 30_000 }));
  const seen = [];
  server.consume(
    "next",
    new Receiver().on("*", (message) => void seen.push(message)),
  );
  server.relay(file);

  const send = () => hub.send("next", "send", null, { idempotencyKey: "repeat" });
  const first = new Receiver().on("first", async () => {
    await hub.sendBatch([{ target_service: "next", message_type: "batch", content: null }]);
    await hub.transaction((transaction) => transaction.send("next", "transaction", null));
    const steps = [{ name: "a", target_service: "next", action: { message_type: "saga", content: null } }];
    await hub.startSaga(steps);
    await database.transaction((db) => outgoing(db).startSaga(steps));
    await database.outbox(hub, (_, outbox) => outbox.send("next", "held", null));
    await database.transaction((db) => outgoing(db).send("next", "row", null));
    return send();
  });
  const traceId = "7".repeat(32);
  const id = await deliver(first, "first", null, {
    traceparent: `00-${traceId}-${"1".repeat(16)}-01`,
    tracestate: "shop=1",
    metadata: { correlation_id: "Zoë 100%" },
  });
  assert.equal(await send(), id);
  await server.waitUntilIdle();

  assert.equal(seen.length, 7);
  for (const { type, traceparent, tracestate, metadata } of seen) {
    assert.deepEqual(
      [type, traceparent?.split("-")[1], tracestate, metadata.correlation_id],
      [type, traceId, "shop=1", "Zoë 100%"],
    );
  }
});

test("the test hub throws a handler's own error", async () => {
  const hub = await pullService(server, "buggy");
  const bug = new RangeError("bug");
  server.consume(
    "buggy",
    new Receiver().on("*", () => Promise.reject(bug)),
    { throwErrors: true },
  );

  await hub.send("buggy", "job", null, { maxRetries: 0 });
  await assert.rejects(server.waitUntilIdle(), bug);
});

test("outgoing refuses options that the hub would refuse after the commit", async () => {
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  const send = (options) => database.transaction((db) => outgoing(db).send("a", "t", null, options));

  for (const key of ["", "k".repeat(256), 7])
    await assert.rejects(send({ idempotencyKey: key }), /idempotencyKey must/);
  for (const key of ["", "k".repeat(129), 7, "a\nb"])
    await assert.rejects(send({ orderingKey: key }), /orderingKey must/);
  await assert.rejects(send({ orderingkey: "7" }), /unknown option/);

  await send({ idempotencyKey: "🔑".repeat(255), orderingKey: "🔑".repeat(128) });
  await send({ idempotencyKey: null, orderingKey: undefined });
});
