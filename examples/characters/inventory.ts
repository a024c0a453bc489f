/** Keeps the bag of each character: its owner's name, and up to three items, or five in a large bag. */

import { and, eq, gt, not, sql } from "drizzle-orm";
import Fastify from "fastify";
import { Hub, Participant, Receiver, Reject, type Branch } from "message-hub";
import { DrizzleDatabase } from "message-hub/drizzle";
import { z } from "zod";

import { bags, db, items } from "./inventory-db.js";

const Character = z.object({ id: z.int(), name: z.string() });
const BagOrder = z.object({ id: z.int() });

const database = await DrizzleDatabase.open(db, new Hub({ service: "inventory" }));
const addSlots = (count: number) => ({ freeSlots: sql`${bags.freeSlots} + ${count}` });

const participant = new Participant(database, {
  async prepare({ ownMetadata }: Branch<{ id: number; item: string }>, tx) {
    const hasRoom = and(eq(bags.id, ownMetadata.id), gt(bags.freeSlots, 0));
    const { rowsAffected } = await tx.update(bags).set(addSlots(-1)).where(hasRoom);
    if (rowsAffected === 0) throw new Reject("no room in the bag");
  },
  async commit({ ownMetadata }, tx) {
    await tx.insert(items).values({ bag: ownMetadata.id, name: ownMetadata.item });
  },
  async abort({ ownMetadata }, tx) {
    await tx.update(bags).set(addSlots(1)).where(eq(bags.id, ownMetadata.id));
  },
});

const receiver = new Receiver({ secret: process.env.INVENTORY_SECRET, participant });

// The events of a character arrive in order, so the last name wins.
receiver.on(
  "character.*",
  Character,
  database.once(async ({ content: { id, name: owner } }, tx) => {
    await tx.insert(bags).values({ id, owner }).onConflictDoUpdate({ target: bags.id, set: { owner } });
  }),
);

receiver.on(
  "bag.enlarge",
  BagOrder,
  database.once(async ({ content }, tx) => {
    const isSmall = and(eq(bags.id, content.id), not(bags.large));
    const { rowsAffected } = await tx
      .update(bags)
      .set({ large: true, ...addSlots(2) })
      .where(isSmall);
    if (rowsAffected === 0) throw new Reject("there is no larger bag");
  }),
);

const app = Fastify();
app.register(receiver.fastify(), { prefix: "/hub" });

app.get<{ Params: { id: string } }>("/bags/:id", async ({ params }, reply) => {
  const id = Number(params.id) || 0;
  const [bag] = await db.select().from(bags).where(eq(bags.id, id));
  if (!bag) return reply.callNotFound();

  const contents = await db.select().from(items).where(eq(items.bag, id));
  return { owner: bag.owner, free_slots: bag.freeSlots, items: contents.map(({ name }) => name) };
});

await app.listen({ host: "127.0.0.1", port: 9103 });
