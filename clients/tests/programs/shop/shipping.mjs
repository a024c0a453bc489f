/**
 * Ships parcels with Fastify, and asks for their invoices.
 *
 * The release `express` handles a new type. The release `wrong-schema` requires a field that nobody sends.
 */

import { existsSync } from "node:fs";

import Fastify from "fastify";
import { Hub, PostgresDatabase, Receiver, Reject, Retry } from "message-hub";
import pg from "pg";
import { z } from "zod";

const { MODE, POSTGRES, RELEASE, SECRET } = process.env;

const Order = z.looseObject({
  id: z.int(),
  item: z.string(),
  ...(RELEASE === "wrong-schema" && { postcode: z.string() }),
});

const pool = new pg.Pool({ connectionString: POSTGRES, max: 4, allowExitOnIdle: true });
const database = await PostgresDatabase.open(pool);
const hub = new Hub({ service: "shipping" });
const receiver = new Receiver({ secret: SECRET, database });

const ship = database.once(async ({ content, saga, attempt }, db) => {
  if (content.item === "anvil") throw new Reject("out of stock");

  await hub.send("payments", "invoice.issue", content);
  if (attempt === 1 && content.id % 3 === 0) throw new Retry({ afterSeconds: 0 });

  const { rows } = await db.query("INSERT INTO parcels (order_id, payment) VALUES ($1, $2) RETURNING id", [
    content.id,
    saga.signals.pay?.payment,
  ]);
  return { parcel: rows[0].id };
});

for (const type of RELEASE === "express" ? ["parcel.ship", "parcel.express"] : ["parcel.ship"]) {
  receiver.on(type, Order, async (message) => {
    const reply = await ship(message);

    // With this file, the test can kill the process between its commit and its ack.
    if (existsSync(`hang-${process.pid}-${message.content.id}`)) await new Promise(() => {});
    return reply;
  });
}

if (MODE === "pull") {
  console.log("consuming");
  await hub.consume(receiver, { leaseSeconds: 3 });
} else {
  const app = Fastify({ forceCloseConnections: true });
  app.register(receiver.fastify(), { prefix: "/hub" });
  process.once("SIGTERM", () => app.close());
  console.log(`running on ${await app.listen({ host: "127.0.0.1", port: 0 })}`);
}
