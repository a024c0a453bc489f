// A manual outbox in a process that has no database.

import assert from "node:assert/strict";
import { test } from "node:test";

import Fastify from "fastify";
import { HubServer } from "message-hub/testing";

import { pullService, until } from "./support.mjs";

test("the sender's check-back decides, if it has a URL", async (t) => {
  const server = await HubServer.start();
  t.after(() => server.close());
  const committed = new Set();
  const app = Fastify().get("/outbox/check", ({ query }) => ({
    state: committed.has(query.message_id) ? "committed" : "aborted",
  }));
  t.after(() => app.close());

  const worker = await pullService(server, "mail");
  const shop = server.client("shop");
  await shop.register({ url: await app.listen({ host: "127.0.0.1", port: 0 }) });

  const send = (hub, commits) =>
    hub.outbox(async (outbox) => {
      outbox.send("mail", "note", null);
      const [id] = await outbox.hold();
      if (commits) committed.add(id);
      return id;
    });
  const ids = [await send(shop, false), await send(shop, true), await send(worker, true)];

  const statuses = () =>
    Promise.all(ids.map(async (id) => (await shop.call("GET", `/messages/${id}`)).status));
  await until(async () => !(await statuses()).includes("held"));
  assert.deepEqual(await statuses(), ["cancelled", "pending", "pending"]);
});
