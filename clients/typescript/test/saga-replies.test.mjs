// A reply that a saga has not kept cannot be read as null.

import assert from "node:assert/strict";
import { test } from "node:test";

import Sqlite from "libsql";
import { DroppedReplyError, Receiver, SQLiteDatabase } from "message-hub";
import { deliver } from "message-hub/testing";
import { z } from "zod";

import { recordingLogger } from "./support.mjs";

const replies = { replies: { pay: null, pack: 7 }, dropped_replies: ["pay"] };

test("a step can read only the other replies", async () => {
  const receiver = new Receiver()
    .on("all", ({ saga }) => saga.replies)
    .on("*", ({ type, saga }) => saga.replies[type]);
  const fields = { saga: { id: "s", step: "ship", ...replies } };

  assert.equal(await deliver(receiver, "pack", null, fields), 7);
  await assert.rejects(deliver(receiver, "pay", null, fields), { name: "DroppedReplyError", step: "pay" });
  await assert.rejects(deliver(receiver, "all", null, fields), DroppedReplyError);
});

test("the handler of an end message can read only the other replies, with or without a schema", async () => {
  const End = z.object({ replies: z.record(z.string(), z.unknown()) });
  const read = ({ type, content }) => content.replies[type];
  const end = { saga_id: "s", ...replies };

  for (const schema of [[], [End], [End.readonly()]]) {
    const receiver = new Receiver().on("*", ...schema, read);
    assert.equal(await deliver(receiver, "pack", end), 7);
    await assert.rejects(deliver(receiver, "pay", end), DroppedReplyError);
  }
});

test("a compensation cannot read its own reply if that was not JSON", async () => {
  const database = new SQLiteDatabase(new Sqlite(":memory:"));
  const pay = database.once(() => new Set());
  const refund = database.once(({ saga }) => saga.replies.pay);
  const receiver = new Receiver({ logger: recordingLogger() }).on("pay", pay).on("refund", refund);
  const saga = { id: "s", step: "pay" };

  await assert.rejects(deliver(receiver, "pay", null, { saga }), /not JSON/);
  await assert.rejects(
    deliver(receiver, "refund", null, { saga: { ...saga, phase: "compensation" } }),
    DroppedReplyError,
  );
});
