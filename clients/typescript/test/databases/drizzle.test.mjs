// Drizzle with a real database, hub and relay.

import assert from "node:assert/strict";
import { after, beforeEach, test } from "node:test";

import { sql, TransactionRollbackError } from "drizzle-orm";
import { outgoing, Receiver, Retry } from "message-hub";
import { DrizzleDatabase } from "message-hub/drizzle";
import { deliver, HubServer } from "message-hub/testing";
import { z } from "zod";

import { deferred, pullService } from "../support.mjs";
import { close, db, effects, isPostgres, migrate, query, url } from "./open.mjs";

const server = await HubServer.start();
after(() => server.close().finally(close));

const hub = await pullService(server, "shop");
await assert.rejects(DrizzleDatabase.open(db, hub), /cannot read hub_inbox: export/);
await migrate();
const database = await DrizzleDatabase.open(db, hub);

const mails = [];
const receiver = new Receiver().on("mail", ({ content }) => void mails.push(content));
server.consume("shop", receiver);
server.relay(url, { sender: "shop" });

const write = (tx, name) => tx.insert(effects).values({ name });
const mail = (tx, name) => outgoing(tx).send("shop", "mail", name);
const startSaga = (tx, content) =>
  outgoing(tx).startSaga([
    { name: "mail", target_service: "shop", action: { message_type: "mail", content } },
  ]);
const ignore = () => {};

async function assertOutcome(names, sent = []) {
  await server.waitUntilIdle();
  assert.deepEqual([await query("SELECT name FROM effects ORDER BY name"), mails.sort()], [names, sent]);
}

beforeEach(async () => {
  mails.length = 0;
  await db.delete(effects);
});

test("a handler that fails twice charges, sends and starts its saga once", async () => {
  receiver.on(
    "charge",
    database.once(async ({ attempt }, tx) => {
      await write(tx, "charge");
      await mail(tx, "row");
      await startSaga(tx, "saga");
      await database.outbox(hub, (_, outbox) => outbox.send("shop", "mail", "held"));
      if (attempt < 3) throw new Retry();
      return [attempt, await tx.query.effects.findMany()];
    }),
  );

  assert.deepEqual(await hub.request("shop", "charge", null), [3, [{ name: "charge" }]]);
  await assertOutcome(["charge"], ["held", "row", "saga"]);
});

test("a write through db is refused inside a handler, and nowhere else", async () => {
  const run = (work) => deliver(new Receiver().on("t", database.once(work)), "t");
  const prepared = write(db, "prepared").prepare("outside");
  const writes = [
    () => write(db, "outside"),
    () => prepared.execute(),
    () => query("/* app */ WITH one AS (SELECT 1) UPDATE effects SET name = 'outside'"),
  ];
  // SQLite cannot even begin a second transaction.
  if (isPostgres) writes.push(...[write, mail].map((work) => () => db.transaction((tx) => work(tx, "own"))));

  for (const work of writes)
    await assert.rejects(run(work), (error) => /write through `tx`/.test(error.cause ?? error));

  const committed = deferred();
  let later;
  await run(() => {
    later = committed.then(() => write(db, "later"));
    return query("WITH one AS (SELECT 'delete from' AS text) SELECT * FROM one");
  });
  committed.resolve();
  await later;
  await assertOutcome(["later"]);
});

test("replicas that get the same message at once handle it once", async () => {
  const replica = () =>
    new Receiver().on(
      "t",
      database.once(async (_, tx) => void (await write(tx, "once"))),
    );
  await Promise.all([1, 2, 3].map(() => deliver(replica(), "t", null, { id: "same" })));
  await assertOutcome(["once"]);
});

test("queries that a handler returns without awaiting them are run, or fail it", async () => {
  const run = (handler) => deliver(new Receiver().on("t", database.once(handler)), "t");

  await run((_, tx) => ["a", "b"].map((name) => write(tx, name)));
  await assert.rejects(
    run((_, tx) => ({ item: write(tx, "c") })),
    /item is a promise/,
  );
  await assertOutcome(["a", "b"]);
});

for (const [owner, source] of Object.entries({ "the SDK": database, Drizzle: db })) {
  test(`a transaction of ${owner} sends nothing from a rolled-back savepoint, or after its end`, async () => {
    const ended = await source.transaction(async (tx) => {
      const undone = tx.transaction((savepoint) =>
        mail(savepoint, "undone").then(() => savepoint.rollback()),
      );
      await assert.rejects(undone, TransactionRollbackError);
      await mail(tx, "kept");
      await startSaga(tx, "saga");
      return tx;
    });

    await assert.rejects(async () => mail(ended, "late"), /ended|closed/);
    assert.throws(() => outgoing(db), /not a database or a pool/);
    await assertOutcome([], ["kept", "saga"]);
  });
}

test("a savepoint that fails leaves a concurrent one alone", async () => {
  await database.transaction((tx) =>
    Promise.allSettled([
      tx.transaction((inner) => write(inner, "undone").then(() => query("SELECT missing", inner))),
      tx.transaction((inner) => write(inner, "kept")),
    ]),
  );
  await assertOutcome(["kept"]);
});

test("a transaction that the handler has ended or aborted commits nothing", async () => {
  const aborting = `INSERT ${isPostgres ? "" : "OR ROLLBACK"} INTO hub_inbox (message_id) VALUES ('a'), ('a')`;
  for (const statement of ["ROLLBACK", aborting, "COMMIT"]) {
    let kept;
    const result = database.transaction(async (tx) => {
      kept = tx;
      await write(tx, "before");
      await query(statement, tx).catch(ignore);
      await write(tx, "after").catch(ignore);
      if (statement === "COMMIT") throw new Error();
    });

    await assert.rejects(result);
    await assert.rejects(write(kept, "late").execute());
  }
  await assertOutcome([]);
});

test("a saga whose step has an invalid content is compensated once its retries have run out", async () => {
  receiver.on(
    "gold.*",
    z.int(),
    database.once(async ({ type, content }, tx) => void (await write(tx, `${type} ${content}`))),
  );
  const steps = [10, "ten"].map((content) => ({
    name: `pay-${content}`,
    target_service: "shop",
    action: { message_type: "gold.charge", content, max_retries: 1 },
    compensation: { message_type: "gold.refund", content },
  }));

  const { status, cause } = await hub.waitForSaga(await hub.startSaga(steps));
  assert.deepEqual({ status, cause }, { status: "compensated", cause: "failed" });
  await assertOutcome(["gold.charge 10", "gold.refund 10"]);
});

test("an attempt that fails in a query names the handler's line", async () => {
  receiver.on(
    "bug",
    database.once(async (_, tx) => {
      await tx.select({ missing: sql`missing` }).from(effects);
    }),
  );

  const id = await hub.send("shop", "bug", null, { maxRetries: 0 });
  const { attempts } = await hub.call("GET", `/messages/${id}?wait=25`);
  assert.match(attempts[0].response, /Error at drizzle.test.mjs:\d+ on /);
});

if (isPostgres) {
  const secondConnections = {
    "read through db": () => db.select().from(effects),
    "begin a second transaction": () => database.transaction((tx) => query("SELECT 1", tx), { within: null }),
  };
  for (const [action, work] of Object.entries(secondConnections)) {
    test(`more handlers than the pool has connections can ${action}`, async () => {
      const names = Array(2 * db.$client.options.max).fill("done");
      const busy = new Receiver().on(
        "t",
        database.once(async ({ content }, tx) => {
          await work();
          await write(tx, content);
        }),
      );

      await Promise.all(names.map((name) => deliver(busy, "t", name)));
      await assertOutcome(names);
    });
  }

  test("a lost connection fails its transaction, and no other", async () => {
    let terminated;
    const result = database.transaction(async (tx) => {
      const [pid] = await query("SELECT pg_backend_pid()", tx);
      terminated = await query(`SELECT pg_terminate_backend(${pid}, 30000)`);
      await write(tx, "lost").catch(ignore);

      // The pool replaces the connection.
      await Promise.allSettled(Array.from({ length: 10 }, () => query("SELECT 1")));
      await write(tx, "lost").catch(ignore);
    });

    await assert.rejects(result);
    assert.deepEqual(terminated, [true]);
    await database.transaction((tx) => write(tx, "next"));
    await assertOutcome(["next"]);
  });
}
