// Which calls of a handler share a key with those of its retry.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { after, test } from "node:test";

import { Hub, HubError, NotAcceptedError, Receiver, Retry, UnknownOutcomeError } from "message-hub";
import { deliver, HubServer } from "message-hub/testing";

import { fakeNode, hang, proxyTo, pullService, recordingLogger } from "./support.mjs";

const server = await HubServer.start();
after(() => server.close());

async function newService() {
  const hub = await pullService(server, `s${randomUUID()}`);
  return {
    hub,
    send: (options, client = hub) => client.send(hub.service, "t", 1, options),
    sent: async () => (await hub.call("GET", `/messages?target_service=${hub.service}`)).items.length,
  };
}

/** Runs each function in an attempt of the same message, which then fails. */
async function failAfter(runs, options = {}) {
  const id = randomUUID();
  for (const run of runs) {
    const receiver = new Receiver({ logger: recordingLogger(), ...options }).on("t", async () => {
      await run();
      throw new Retry();
    });
    await assert.rejects(deliver(receiver, "t", null, { id }), Retry);
  }
}

test("a call that the handler tries again keeps its key", async () => {
  const { hub, send, sent } = await newService();
  const refused = new Hub({ service: hub.service, url: server.url, token: "wrong" });

  await failAfter([() => assert.rejects(send({}, refused), NotAcceptedError).then(() => send()), send]);
  assert.equal(await sent(), 1);
});

test("a send after a repeat with the key of an error is another message", async (t) => {
  const { hub, send, sent } = await newService();

  async function sendTwo() {
    const controller = new AbortController();
    const { url } = await fakeNode(t, () => hang(controller.abort()));
    const unanswered = new Hub({ service: hub.service, url });
    const error = await send({ signal: controller.signal }, unanswered).catch((error) => error);

    assert.ok(error instanceof UnknownOutcomeError);
    await send({ idempotencyKey: error.idempotencyKey });
    await send();
  }

  await failAfter([sendTwo, sendTwo]);
  assert.equal(await sent(), 2);
});

test("held messages, transactions and sends with a new key are sent by each attempt", async () => {
  const { hub, send, sent } = await newService();

  async function sendThree() {
    await send({ idempotencyKey: randomUUID() });
    await hub.transaction((transaction) => transaction.send(hub.service, "t", 1));
    await hub.outbox((outbox) => {
      outbox.send(hub.service, "t", 1);
      return outbox.hold();
    });
  }

  await failAfter([sendThree, sendThree]);
  assert.equal(await sent(), 6);
});

test("code that outlasts a successful handler has random keys", async () => {
  const { send, sent } = await newService();
  const id = randomUUID();
  const contexts = [];
  const newReceiver = () => new Receiver().on("t", () => void contexts.push(AsyncLocalStorage.snapshot()));

  await deliver(newReceiver(), "t", null, { id });
  await deliver(newReceiver(), "t", null, { id });
  for (const runInContext of contexts) await runInContext(send);
  assert.equal(await sent(), 2);
});

test("code that outlasts a handler that has failed or timed out keeps its keys", async () => {
  for (const handlerTimeoutMs of [undefined, 50]) {
    const { send, sent } = await newService();
    const contexts = [];
    const leaveContext = () => {
      contexts.push(AsyncLocalStorage.snapshot());
      return handlerTimeoutMs && new Promise(() => {});
    };

    await failAfter([leaveContext, leaveContext], { handlerTimeoutMs });
    for (const runInContext of contexts) await runInContext(send);
    assert.equal(await sent(), 1);
  }
});

test("every digit of a large integer counts, and is sent", async (t) => {
  const { service } = (await newService()).hub;
  const { url, requests } = await proxyTo(t, server.url);
  const hub = new Hub({ service, url, token: server.token });
  const start = (digits) => () => {
    const action = { message_type: "t", content: JSON.rawJSON(digits) };
    return hub.startSaga([{ name: "a", target_service: hub.service, action }]);
  };

  await failAfter([start("9007199254740992"), start("9007199254740993")]);
  const [first, second] = requests;
  assert.match(second.body, /9007199254740993/);
  assert.notEqual(first.headers["idempotency-key"], second.headers["idempotency-key"]);
});

test("a batch of which some messages are accepted does not count as not accepted", async () => {
  const { hub, sent } = await newService();
  const message = { sender_service: hub.service, target_service: hub.service, message_type: "t", content: 1 };
  const refused = { ...message, priority: 10 };

  await assert.rejects(hub.call("POST", "/messages/batch", { messages: [refused] }), NotAcceptedError);
  await assert.rejects(hub.call("POST", "/messages/batch", { messages: [message, refused] }), {
    constructor: HubError,
    code: "HUB-1215",
    message: /priority/,
  });
  assert.equal(await sent(), 1);
});
