// What a snooze tells the hub, without a hub.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Receiver, Snooze } from "message-hub";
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

test("a snooze needs a delay", () => {
  for (const options of [undefined, 60, { reason: "busy" }])
    assert.throws(() => new Snooze(options), /needs a delay/);
});

test("a pushed message is snoozed for a second to twelve hours", async () => {
  for (const [afterSeconds, seconds] of [
    [59.5, "60"],
    [0, "1"],
    [1e9, "43200"],
  ]) {
    const { status, headers } = await snoozing(afterSeconds).fetchHandler()(signedDelivery());
    assert.deepEqual([status, headers.get("hub-snooze")], [423, seconds]);
  }
});

test("deliver throws the snooze of a handler", async () => {
  await assert.rejects(deliver(snoozing(60), "t", null), { name: "Snooze", afterSeconds: 60 });
});
