// What a snooze tells the hub, without a hub.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { test } from "node:test";

import { Hub, Receiver, Snooze } from "message-hub";
import { deliver } from "message-hub/testing";
import { Webhook } from "standardwebhooks";

const SECRET = "A".repeat(32);
const ENVELOPE = {
  id: "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10",
  message_type: "t",
  content: null,
  sender_service: "shop",
  metadata: {},
  created_at: "2026-11-23T08:00:00Z",
  attempt: 1,
};

function snoozing(afterSeconds) {
  return new Receiver({ secret: SECRET }).on("t", () => {
    throw new Snooze({ afterSeconds, reason: "quota" });
  });
}

function signedDelivery() {
  const [body, now] = [JSON.stringify(ENVELOPE), new Date()];
  const headers = {
    "webhook-id": ENVELOPE.id,
    "webhook-timestamp": String(Math.floor(now / 1000)),
    "webhook-signature": new Webhook(SECRET).sign(ENVELOPE.id, now, body),
  };
  return new Request("http://localhost/messages", { method: "POST", headers, body });
}

/** Lets a consumer pull one message from a fake hub. Resolves to the nack that the hub accepts. */
async function acceptedNack(t, knowsSnooze) {
  const messages = [ENVELOPE];
  const stop = new AbortController();
  let accepted;

  const server = createServer(async (request, response) => {
    const respond = (status, body) =>
      response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
    if (!request.url.endsWith("/nack")) return respond(200, { messages: messages.splice(0) });

    const nack = await json(request);
    if (nack.snooze && !knowsSnooze)
      return respond(422, { status: 422, code: "HUB-1003", errors: [{ pointer: "/snooze", detail: "" }] });
    accepted = nack;
    respond(200, {});
    stop.abort();
  }).listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");

  const url = `http://127.0.0.1:${server.address().port}`;
  const hub = new Hub({ service: "printer", url, token: "token" });
  await hub.consume(snoozing(60), { signal: stop.signal });
  return accepted;
}

test("a snooze needs a delay", () => {
  for (const options of [undefined, 60, { reason: "busy" }])
    assert.throws(() => new Snooze(options), /needs a delay/);
});

test("a pushed message is snoozed with both headers", async () => {
  for (const [afterSeconds, seconds] of [
    [59.5, "60"],
    [0, "1"],
    [1e9, "43200"],
  ]) {
    const { status, headers } = await snoozing(afterSeconds).fetchHandler()(signedDelivery());
    assert.deepEqual(
      [status, headers.get("hub-snooze"), headers.get("retry-after")],
      [423, seconds, seconds],
    );
  }
});

test("a nack snoozes, or falls back to a delayed retry", async (t) => {
  const delayedRetry = { attempt: 1, reject: false, reason: "quota", delay_seconds: 60 };

  assert.deepEqual(await acceptedNack(t, true), { ...delayedRetry, snooze: true });
  assert.deepEqual(await acceptedNack(t, false), delayedRetry);
});

test("deliver throws the snooze of a handler", async () => {
  await assert.rejects(deliver(snoozing(60), "t", null), { name: "Snooze", afterSeconds: 60 });
});
