// An outbox whose transaction the application commits itself.

import assert from "node:assert/strict";
import { test } from "node:test";

import Sqlite from "libsql";
import { SQLiteDatabase } from "message-hub";
import { HubServer } from "message-hub/testing";

import { pullService } from "./support.mjs";

test("a manual outbox follows its own commit if a transaction around it is rolled back", async (t) => {
  const server = await HubServer.start();
  t.after(() => server.close());
  const hub = await pullService(server, "shop");
  const [outer, own] = [1, 2].map(() => new SQLiteDatabase(new Sqlite(":memory:")));

  const ids = [];
  const sendIn = (database) =>
    hub.outbox((outbox) =>
      database.transaction(async (db) => {
        outbox.send("shop", "note", null);
        ids.push(...(await outbox.hold()));
        db.prepare("INSERT INTO hub_outbox (message_id) VALUES (?)").run(ids.at(-1));
      }),
    );
  const failing = outer.transaction(async () => {
    await sendIn(own);
    await sendIn(outer);
    throw new Error("failed");
  });
  await assert.rejects(failing, /failed/);

  const messages = await Promise.all(ids.map((id) => hub.call("GET", `/messages/${id}`)));
  assert.deepEqual(
    messages.map(({ status }) => status),
    ["pending", "held"],
  );
});
