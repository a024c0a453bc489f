// What the hub learns from a release that cannot read a message, or that fails.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { hostname } from "node:os";
import { after, test } from "node:test";

import Sqlite from "libsql";
import { Hub, Receiver, Reject, Retry, SQLiteDatabase } from "message-hub";
import { deliver, HubServer } from "message-hub/testing";
import { z } from "zod";

import { proxyTo, pullService, recordingLogger } from "./support.mjs";

const server = await HubServer.start();
after(() => server.close());

const saga = { id: "order-7", step: "pay" };
const newDatabase = () => new SQLiteDatabase(new Sqlite(":memory:"));
const release = (database, schema, options) =>
  new Receiver({ logger: recordingLogger(), ...options }).on(
    "gold.*",
    schema,
    database.once(({ content }) => content),
  );

test("once stores nothing for an unreadable step, and answers a repeat that it cannot read", async () => {
  const database = newDatabase();
  const charge = (schema) => deliver(release(database, schema), "gold.charge", 60, { saga });

  await assert.rejects(charge(z.string()), Retry);
  assert.equal(await charge(z.int()), 60);
  assert.equal(await charge(z.string()), 60);
});

test("an unreadable compensation is left for a release that can read it", async () => {
  const database = newDatabase();
  const refunds = [];
  const fixed = release(database, z.int()).on(
    "gold.refund",
    database.once((message) => void refunds.push(message.saga.replies.pay)),
  );
  const refund = (receiver) =>
    deliver(receiver, "gold.refund", 60, { saga: { ...saga, phase: "compensation" } });

  await deliver(fixed, "gold.charge", 60, { saga });
  await assert.rejects(refund(release(database, z.string())), Retry);
  await refund(fixed);
  await refund(fixed);
  assert.deepEqual(refunds, [60]);
});

test("rejectUnreadable rejects at once and for good", async () => {
  const receiver = release(newDatabase(), z.int(), { rejectUnreadable: true });
  for (const content of ["ten", 10])
    await assert.rejects(deliver(receiver, "gold.charge", content, { saga }), Reject);

  const hub = await pullService(server, "strict");
  server.consume("strict", receiver);
  const { reason, attempts } = await hub.call(
    "GET",
    `/messages/${await hub.send("strict", "unknown", null)}?wait=25`,
  );
  assert.equal(reason, "rejected");
  assert.equal(attempts.length, 1);
});

test("a failed attempt names the application's line, and nothing of the error's text", async () => {
  const hub = await pullService(server, "buggy");
  const receiver = new Receiver()
    .on("library", () => new Sqlite(":memory:").exec("no SQL"))
    .on("quoting", ({ content }) => new TypeError(content));
  server.consume("buggy", receiver);
  const source = readFileSync(new URL(import.meta.url), "utf8").split("\n");

  for (const [type, name] of Object.entries({ library: "SqliteError", quoting: "TypeError" })) {
    const id = await hub.send("buggy", type, "text\n    at /private/value.js:1:1", { maxRetries: 0 });
    const { attempts } = await hub.call("GET", `/messages/${id}?wait=25`);
    const line = source.findIndex((text) => text.includes(`.on("${type}"`)) + 1;
    assert.equal(
      attempts[0].response,
      `the handler threw ${name} at releases.test.mjs:${line} on ${hostname()}`,
    );
  }
});

test("a consumer announces its start until a poll has succeeded", async (t) => {
  const hub = await pullService(server, "fresh");
  const { url, requests } = await proxyTo(t, server.url, () =>
    requests.length === 1 ? [404, ""] : undefined,
  );
  const client = new Hub({ service: "fresh", url, token: server.token, logger: recordingLogger() });
  const stop = new AbortController();

  await hub.send("fresh", "gold.charge", 1);
  await client.consume(
    new Receiver().on("*", () => stop.abort()),
    { signal: stop.signal },
  );

  const announcements = requests.map(({ headers }) => headers["hub-consumer-started"]);
  assert.deepEqual(announcements.slice(0, 3), ["true", "true", undefined]);
});

test("the test hub throws for a missing handler only if the message is retried", async () => {
  const hub = await pullService(server, "old");
  server.consume("old", release(newDatabase(), z.int()), { throwErrors: true });

  await assert.rejects(hub.request("old", "question", null), /no handler/);
  await hub.send("old", "gold.charge", "ten");
  await server.waitUntilIdle();

  await hub.send("old", "event", null);
  await assert.rejects(server.waitUntilIdle(), /no handler for the type event/);
});
