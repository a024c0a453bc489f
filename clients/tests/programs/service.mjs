// The service that the tests run, like service.py: `service.mjs express|fetch|pull`.

import { existsSync } from "node:fs";
import { setTimeout } from "node:timers/promises";

import { createAdaptorServer } from "@hono/node-server";
import express from "express";
import Sqlite from "libsql";
import {
  Hub,
  NO_TENANT,
  outgoing,
  Participant,
  PostgresDatabase,
  Receiver,
  Reject,
  Retry,
  Snooze,
  SQLiteDatabase,
} from "message-hub";
import pg from "pg";
import { z } from "zod";

const mode = process.argv[2];

let requests = 0;

function token() {
  if (++requests === 1) console.log("calling the hub");
  if (existsSync("token-fails")) {
    console.log("token failed");
    throw new Error("no token");
  }
  return existsSync("token-expired") ? "expired" : process.env.MESSAGE_HUB_TOKEN;
}

const hub = new Hub({ service: process.env.SERVICE, token });
const pool =
  process.env.POSTGRES &&
  new pg.Pool({ connectionString: process.env.POSTGRES, max: 3, allowExitOnIdle: true });
const database = pool
  ? await PostgresDatabase.open(pool)
  : new SQLiteDatabase(new Sqlite("service.db", { timeout: 30_000 }));
const execute = async (db, sql) => db[pool ? "query" : "exec"](sql);
const effect = (db, name) => execute(db, `INSERT INTO effects VALUES ('${name}')`);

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
const handlerTimeoutMs = process.env.TIMEOUT && 1000 * process.env.TIMEOUT;
const receiver = new Receiver({
  secret: process.env.SECRETS.split(" "),
  database,
  participant,
  handlerTimeoutMs,
});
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
receiver.on("not-json", () => ({ items: new Map([[1, 2]]) }));
receiver.on("read-reply", ({ saga, content }) => saga.replies[content]);
receiver.on("ignore", () => {});
receiver.on("generator", () => (function* () {})());
receiver.on("error", () => new Error());
receiver.on("reject", () => new Reject("no thanks"));
receiver.on("recover", async () => (await participant.recover(hub)).map((branch) => branch.transactionId));
receiver.on("prune", () => database.prune());
receiver.on("prune-with-hub", () => database.prune({ hub, olderThanDays: 0 }));
receiver.on("typed", z.int(), () => {});
receiver.on("echo", async ({ content }) => content);

receiver.on("fail-once", ({ attempt, content }) => {
  if (attempt === 1)
    throw { retry: new Retry(), later: new Retry({ afterSeconds: 1 }), bug: new Error("password") }[content];
  return attempt;
});

receiver.on("postpone", ({ content }) => {
  throw new Retry({ afterSeconds: 240, onlyThis: content });
});

receiver.on("snooze-twice", ({ attempt }) => {
  if (attempt <= 2) throw new Snooze({ afterSeconds: 1 });
});

receiver.on("job", async ({ content, signal }) => {
  console.log(`started ${content}`);
  while (!existsSync(content) && !signal.aborted) await setTimeout(20);
  console.log(`left ${content}`);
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

const ignore = () => {};

receiver.on(
  "nested",
  database.once(async ({ id, content, attempt }) => {
    const order = (name, options) =>
      database.outbox(hub, async (db, outbox) => {
        await effect(db, name);
        outbox.send(content, name, null, options);
      });
    const undone = database.transaction(() => order("undone").then(() => Promise.reject(new Error())));
    await Promise.all([undone.catch(ignore), order("order", { idempotencyKey: id })]);
    if (attempt === 1) throw new Retry();
  }),
);

receiver.on(
  "own-commit",
  database.once(async ({ content, attempt }, db) => {
    await effect(db, "order");
    await execute(db, content);
    if (attempt === 1) throw new Retry();
  }),
);

receiver.on("swallow", ({ content }) =>
  database.transaction(async (db) => {
    await effect(db, "before");
    await execute(db, content).catch(ignore);
    await effect(db, "after").catch(ignore);
  }),
);

receiver.on("straggler", async () => {
  let late;
  await database
    .transaction((db) => {
      late = [() => effect(db, "late"), () => database.transaction((inner) => effect(inner, "late"))].map(
        (work) => setTimeout(200).then(work),
      );
      return Promise.all([...late, Promise.reject(new Error())]);
    })
    .catch(ignore);
  return (await Promise.allSettled(late)).map(({ status }) => status === "rejected");
});

receiver.on("slow", () =>
  database
    .transaction(async (db) => {
      await effect(db, "slow");
      await setTimeout(handlerTimeoutMs + 1000);
    })
    .finally(() => console.log("left slow")),
);

receiver.on("manual", ({ content }) =>
  hub.outbox((outbox) =>
    database
      .transaction(async (db) => {
        outbox.send(content.target, "mail", null);
        await execute(db, `INSERT INTO hub_outbox (message_id) VALUES ('${await outbox.hold()}')`);
        if (content.fail) throw new Error();
      })
      .catch(ignore),
  ),
);

receiver.on(
  "transfer",
  database.once(async ({ content }, db) => {
    await effect(db, `debit ${content}`);
    await database.outbox(hub, (_, outbox) => outbox.send(hub.service, "credit", content));
    await setTimeout(100);
  }),
);

receiver.on(
  "credit",
  database.once(async ({ content }, db) => void (await effect(db, `credit ${content}`))),
);

const oneStep = (target, type, content = 1) => [
  { name: "a", target_service: target, action: { message_type: type, content } },
];

function makeCall(target, { way, content }) {
  if (way === "publish") return hub.publish(`${target}.events`, way, content);
  if (way === "batch") return hub.sendBatch([{ target_service: target, message_type: way, content }]);
  if (way === "saga") return hub.startSaga(oneStep(target, way, content));
  return hub[way](target, way, content);
}

// Makes all its calls at once, and then ends as the script says for this attempt.
receiver.on("script", async ({ content: { target, calls, ends }, attempt }) => {
  await Promise.all(calls.map((call) => makeCall(target, call)));
  return { retry: new Retry({ afterSeconds: 0 }), snooze: new Snooze({ afterSeconds: 1 }) }[
    ends[attempt - 1]
  ];
});

receiver.on("send-after-failure", async ({ content: target }) => {
  await Promise.all([Promise.reject(new Retry()), setTimeout(200).then(() => hub.send(target, "send", 7))]);
});

receiver.on("forward", async ({ content: { target, tenant: own } }) => {
  const tenant = own === "NO_TENANT" ? NO_TENANT : own;
  await hub.send(target, "send", 1, { tenant });
  await hub.publish(`${target}.events`, "publish", 1, { tenant });
  await hub.request(target, "request", 1, { tenant });
  await hub.sendBatch([{ target_service: target, message_type: "batch", content: 1, tenant }]);
  await hub.startSaga(oneStep(target, "saga"), { tenant });

  await hub.transaction((transaction) => {
    transaction.enlist(target);
    transaction.send(target, "transaction", 1, { tenant });
  });

  await database.outbox(hub, async (db, outbox) => {
    outbox.send(target, "held", 1, { tenant });
    await outgoing(db).send(target, "table", 1, { tenant });
    await outgoing(db).startSaga(oneStep(target, "table-saga"), { tenant });
  });
});

receiver.on("forward-with-key", async ({ content: target }) => {
  const key = (name) => ({ idempotencyKey: `${name}-${target}` });
  const item = { target_service: target, message_type: "batch", content: 1 };

  await hub.transaction((transaction) => transaction.send(target, "transaction", 1), key("transaction"));
  return {
    send: await hub.send(target, "send", 1, key("send")),
    batch: await hub.sendBatch([item], key("batch")),
    saga: await hub.startSaga(oneStep(target, "saga"), key("saga")),
  };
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
