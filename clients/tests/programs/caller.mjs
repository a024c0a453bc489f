// Makes the calls that its messages describe, like caller.py.

import { Hub, NotAcceptedError, Receiver, UnknownOutcomeError } from "message-hub";

const service = process.env.SERVICE;
const receiver = new Receiver();
const clients = new Map();
let cancellable;

function token() {
  console.log("attempt");
  return process.env.MESSAGE_HUB_TOKEN;
}

function start({ url, timeout, target, topic, content, ...call }) {
  const hub = clients.getOrInsertComputed(
    url,
    () => new Hub({ service, url, token, timeoutMs: 1000 * timeout }),
  );
  const options = { idempotencyKey: call.idempotency_key, orderingKey: call.ordering_key };
  if (call.cancellable) {
    cancellable = new AbortController();
    options.signal = cancellable.signal;
  }
  return topic ? hub.publish(topic, "t", content, options) : hub.send(target, "t", content, options);
}

receiver.on("call", async ({ content }) => {
  try {
    return { id: await start(content) };
  } catch (error) {
    if (error instanceof UnknownOutcomeError) return { error: "unknown outcome" };
    if (error instanceof NotAcceptedError) return { error: "not accepted", code: error.code };
    throw error;
  }
});
receiver.on("cancel", () => cancellable.abort());

console.log("ready");
await new Hub({ service }).consume(receiver, { concurrency: 50 });
