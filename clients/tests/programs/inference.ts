// Never run: the compiler checks the types that an application gets.

import { drizzle } from "drizzle-orm/node-postgres";
import { drizzle as drizzlePostgresJs } from "drizzle-orm/postgres-js";
import { Hub, outgoing, PostgresDatabase, Receiver, type SagaEnd } from "message-hub";
import { DrizzleDatabase } from "message-hub/drizzle";
import * as schema from "message-hub/drizzle/pg";
import pg from "pg";
import * as v from "valibot";
import { z } from "zod";

const hub = new Hub({ service: "shop" });
const database = await DrizzleDatabase.open(drizzle(new pg.Pool(), { schema }), hub);

new Receiver({ database })
  .on(
    "zod",
    z.object({ at: z.coerce.date() }),
    database.once(async ({ content }, tx) => {
      // @ts-expect-error -- The schema has no such field.
      void content.missing;
      const row = await tx.query.hubOutgoing.findFirst();
      await outgoing(tx).send("mail", "t", [content.at.getTime(), row?.id.toFixed()]);
    }),
  )
  .on("valibot", v.object({ id: v.number() }), ({ content }) => content.id.toFixed())
  .on<SagaEnd<{ id: number }>>("ended", ({ content }) => [
    content.saga_id.trim(),
    content.context.id.toFixed(),
    content.signals?.pay,
  ])
  .on("step", ({ saga }) => saga?.signals.pay)
  .on<string>("unchecked", ({ content }) => content.trim());

(await hub.request("a", "t", null, { reply: z.string() })).trim();
await hub.sendBatch([{ topic: "a", message_type: "t", content: 1 }]);
await hub.updateService("a", { delivery: { max_concurrency: null }, retry: null, tags: null });
// @ts-expect-error -- An address is no setting.
await hub.updateService("a", { url: "http://a.test" });

const id = await hub.startSaga([{ name: "approve", wait: { timeout_seconds: 60 } }], { key: "order-7" });
(await hub.signalSaga("approve", { id, value: { by: "sales" } })).status.trim();
(await hub.findSagas("order-7")).map((saga) => saga.key?.trim());
await database.transaction((tx) => outgoing(tx).abortSaga({ key: "order-7" }));

const other = await DrizzleDatabase.open(drizzlePostgresJs(""), hub);
await other.transaction((tx) => tx.select().from(schema.hubInbox));

const plain = await PostgresDatabase.open(new pg.Pool());
await plain.transaction((client) => client.escapeLiteral("'"));
