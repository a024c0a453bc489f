// A consumer without a database, like worker.py.

import { setTimeout } from "node:timers/promises";

import { Hub, Receiver, Reject, Retry, Snooze } from "message-hub";

const receiver = new Receiver();
receiver.on("ignore", () => {});
receiver.on("echo", ({ content }) => content);
receiver.on("reject", () => new Reject("no thanks"));
receiver.on("postpone", () => new Retry({ afterSeconds: 240, onlyThis: true }));
receiver.on("snooze", () => new Snooze({ afterSeconds: 240 }));
receiver.on("job", async ({ id, content: seconds, signal }) => {
  console.log(`started ${id}`);
  await setTimeout(1000 * seconds, undefined, { signal });
});

await new Hub({ service: process.env.SERVICE }).consume(receiver, {
  concurrency: Number(process.env.CONCURRENCY),
  leaseSeconds: Number(process.env.LEASE),
  shutdownTimeoutMs: 1,
});
