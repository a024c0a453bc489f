// The service that the tests run, like service.py: `service.mjs express|fetch|pull`.

import { existsSync } from "node:fs";
import { setTimeout } from "node:timers/promises";

import { createAdaptorServer } from "@hono/node-server";
import express from "express";
import Sqlite from "libsql";
import { Hub, Participant, PostgresDatabase, Receiver, Reject, Retry, SQLiteDatabase } from "message-hub";
import pg from "pg";

const mode = process.argv[2];
const hub = new Hub({ service: process.env.SERVICE });
const pool = process.env.POSTGRES && new pg.Pool({ connectionString: process.env.POSTGRES });
const database = pool
  ? await PostgresDatabase.open(() => pool.connect())
  : new SQLiteDatabase(new Sqlite("service.db", { timeout: 30_000 }));
const effect = (db, name) => db[pool ? "query" : "exec"](`INSERT INTO effects VALUES ('${name}')`);

const step = (name) => async (branch, db) => {
  await effect(db, name);
  if (name === "prepare" && branch.ownMetadata.refuse) throw new Reject("refused");
  if (name === "commit" && existsSync("commit-fails")) {
    console.log("commit failed");
    throw new Retry();
  }
};

const participant = new Participant(database, {
  prepare: step("prepare"),
  commit: step("commit"),
  abort: step("abort"),
});
const receiver = new Receiver({ secret: process.env.SECRETS.split(" "), database, participant });
let calls = 0;
receiver.on("describe*", (message) => ({
  ...message,
  created_at: message.createdAt,
  ordering_key: message.orderingKey,
  publication_id: message.publicationId,
  schedule: message.schedule && { name: message.schedule.name, scheduled_at: message.schedule.scheduledAt },
  call: ++calls,
}));
receiver.on("large", () => "x".repeat(70_000));
receiver.on("reject", () => new Reject("no thanks"));
receiver.on("recover", async () => (await participant.recover(hub)).map((branch) => branch.transactionId));
receiver.on("prune", () => database.prune());
receiver.on("echo", async ({ content }) => content);

receiver.on("fail-once", ({ attempt, content }) => {
  if (attempt === 1)
    throw { retry: new Retry(), later: new Retry({ afterSeconds: 1 }), bug: new Error("password") }[content];
  return attempt;
});

receiver.on("job", async ({ content, signal }) => {
  console.log(`started ${content}`);
  while (!existsSync(content) && !signal.aborted) await setTimeout(20);
});

receiver.on(
  "once",
  database.once(async ({ content }, db) => {
    await effect(db, "once");
    return content === "fail" ? new Retry() : process.pid;
  }),
);

receiver.on(
  "step",
  database.once(async ({ content, saga }, db) => {
    await effect(db, `${saga.phase} ${saga.replies[saga.step] ?? "-"}`);
    return { refuse: new Reject("sold out"), fail: new Retry() }[content] ?? content;
  }),
);

receiver.on("outbox", async ({ content }) => {
  const dieAt = (point) => content.at === point && process.kill(process.pid, "SIGKILL");
  const dying = Object.create(database);
  dying.transaction = async (work) => {
    await database.transaction((db) => work(db).then(() => dieAt("held")));
    dieAt("committed");
  };
  await dying.outbox(hub, async (db, outbox) => {
    await effect(db, "outbox");
    for (const number of [1, 2]) outbox.send(content.target, "number", number, { orderingKey: "k" });
    if (content.at === "error") throw new Reject("error");
  });
});

if (mode === "pull") {
  await hub.consume(receiver, {
    leaseSeconds: Number(process.env.LEASE),
    shutdownTimeoutMs: 6000,
    concurrency: 3,
  });
} else {
  const app =
    mode === "express"
      ? express().use("/hub", receiver.express())
      : createAdaptorServer({ fetch: receiver.fetchHandler() });
  const server = app.listen(0, "127.0.0.1", () => console.log(`port ${server.address().port}`));
}
