// Sends that share a request, against servers that hold or refuse it on purpose.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";

import { Hub, Receiver } from "message-hub";
import { deliver } from "message-hub/testing";

import { deferred, fakeNode, hang, until } from "./support.mjs";

const { Merger } = await import(new URL("transport/merger.js", import.meta.resolve("message-hub")));

const MERGED = "/api/v1/messages/batch?independent=true";
const ALONE = "/api/v1/messages";

const messagesOf = ({ url, body }) => (url === ALONE ? [JSON.parse(body)] : JSON.parse(body).messages);
const contentsOf = (request) => messagesOf(request).map(({ content }) => content);
const problem = (status, fields) => ({ status, code: "HUB-1000", detail: "why", ...fields });
const range = (length) => Array.from({ length }, (_, index) => index);
const accepted = (content) => ({ id: `id-${content}`, status: "pending" });

/** Responds as a hub that has the result of `resultOf` for each content. */
function answer(request, resultOf = accepted) {
  const results = contentsOf(request).map(resultOf);
  if (request.url === MERGED) return [200, { results }];
  return [results[0].code ? results[0].status : 202, results[0]];
}

async function client(t, respond = answer, options = {}) {
  const { url, requests } = await fakeNode(t, respond);
  const hub = new Hub({ service: "a", url, ...options });
  return { hub, requests, send: (content, callOptions) => hub.send("b", "t", content, callOptions) };
}

/** Starts four sends, each in a request of its own, which the node must hold. */
async function occupy(send, requests) {
  const sends = [];
  for (const count of [1, 2, 3, 4]) {
    sends.push(send("held"));
    await until(() => requests.length === count);
  }
  return sends;
}

test("a send by itself goes alone, and those of one turn share a request with the same bytes and keys", async (t) => {
  const { hub, send, requests } = await client(t);
  await send(1, { idempotencyKey: "日本 7" });
  const ids = await Promise.all([send(1, { idempotencyKey: "日本 7" }), hub.publish("news", "t", 2)]);

  const [alone, merged] = requests;
  assert.deepEqual(ids, ["id-1", "id-2"]);
  assert.deepEqual([alone.url, merged.url], [ALONE, MERGED]);
  assert.ok(merged.body.startsWith(`{"messages":[${alone.body},`));
  assert.deepEqual(JSON.parse(merged.body).contexts[0], {
    idempotency_key: alone.headers["idempotency-key"],
  });
});

test("each send has the trace and the correlation id of its own handler, and the request has none", async (t) => {
  const { send, requests } = await client(t);
  const receiver = new Receiver().on("t", ({ content }) => send(content));
  const fields = [1, 2].map((n) => ({
    traceparent: `00-${`${n}`.repeat(32)}-${`${n}`.repeat(16)}-01`,
    metadata: { correlation_id: `order ${n}` },
  }));
  await Promise.all(fields.map((each, content) => deliver(receiver, "t", content, each)));

  const [{ body, headers }] = requests;
  assert.deepEqual(
    JSON.parse(body).contexts.map(({ traceparent, correlation_id }) => ({
      traceparent,
      metadata: { correlation_id },
    })),
    fields,
  );
  assert.deepEqual(
    ["traceparent", "hub-correlation-id", "idempotency-key"].filter((name) => name in headers),
    [],
  );
});

test("a refused send fails alone, and a shed one is repeated with its key", async (t) => {
  const { send, requests } = await client(t, (request) =>
    answer(request, (content) => {
      if (content === "invalid") return problem(422);
      return content === "shed" && request.url === MERGED ? problem(503) : accepted(content);
    }),
  );
  const [good, invalid, shed] = await Promise.allSettled([send("good"), send("invalid"), send("shed")]);

  assert.deepEqual([good.value, invalid.reason.name, shed.value], ["id-good", "NotAcceptedError", "id-shed"]);
  assert.deepEqual(requests.map(contentsOf), [["good", "invalid", "shed"], ["shed"]]);
  assert.equal(
    requests[1].headers["idempotency-key"],
    JSON.parse(requests[0].body).contexts[2].idempotency_key,
  );
});

test("after a proxy has refused the whole request, each send goes alone", async (t) => {
  const { send } = await client(t, (request) =>
    request.body.includes("disliked") ? [403, ""] : answer(request),
  );
  const [good, disliked] = await Promise.allSettled([send("good"), send("disliked")]);
  assert.deepEqual([good.value, disliked.reason.status], ["id-good", 403]);
});

for (const [response, status, body] of [
  ["too few results", 200, { results: [accepted(1)] }],
  ["results without ids", 200, { results: [{}, null] }],
  ["a proxy's 502", 502, ""],
]) {
  test(`after ${response}, the outcome of each send is unknown`, async (t) => {
    const { send } = await client(t, () => [status, body], { timeoutMs: 100 });
    await Promise.all(
      [1, 2].map((content) => assert.rejects(send(content), { name: "UnknownOutcomeError" })),
    );
  });
}

test("only sends with the same token share a request", async (t) => {
  const user = new AsyncLocalStorage();
  const { send, requests } = await client(t, answer, { token: () => user.getStore() });
  await Promise.all(["x", "y", "x", "y"].map((name) => user.run(name, send, name)));

  assert.deepEqual(
    requests.map((request) => [request.headers.authorization, ...contentsOf(request)]).sort(),
    [
      ["Bearer x", "x", "x"],
      ["Bearer y", "y", "y"],
    ],
  );
});

test("a malformed token fails each send", async (t) => {
  const { send } = await client(t, answer, { token: "a b" });
  await Promise.all([1, 2].map((content) => assert.rejects(send(content), TypeError)));
});

test("a request has at most 500 messages and 512 KiB, and a large message goes alone", async (t) => {
  const { send, requests } = await client(t, (request) => answer(request, () => accepted("")));
  const counts = () =>
    requests
      .splice(0)
      .map((request) => messagesOf(request).length)
      .sort((a, b) => b - a);

  await Promise.all(range(1001).map((content) => send(content)));
  assert.deepEqual(counts(), [500, 500, 1]);
  // Three bytes for each character.
  await Promise.all(range(7).map(() => send("語".repeat(40_000))));
  assert.deepEqual(counts(), [4, 3]);
  await Promise.all([send(1), send("語".repeat(44_000)), send(2)]);
  assert.deepEqual(counts(), [2, 1]);
});

test("more than 32 sends of one turn take two requests", async (t) => {
  const { send, requests } = await client(t);
  for (const count of [32, 33]) await Promise.all(range(count).map((content) => send(content)));

  assert.deepEqual(requests.map((request) => messagesOf(request).length).sort(), [16, 17, 32]);
});

test("behind four requests, sends wait for the next one, and one that is aborted there was not sent", async (t) => {
  const released = deferred();
  const { send, requests } = await client(t, (request) => released.then(() => answer(request)));
  const sends = await occupy(send, requests);

  sends.push(send(1));
  await assert.rejects(send(2, { signal: AbortSignal.timeout(20) }), { name: "NotAcceptedError" });
  sends.push(send(3));
  released.resolve();
  await Promise.all(sends);
  assert.deepEqual(requests.slice(4).map(contentsOf), [[1, 3]]);
});

test("the abort of a send that is under way leaves its neighbour alone", async (t) => {
  const [controller, released] = [new AbortController(), deferred()];
  const { send, requests } = await client(t, (request) => {
    controller.abort();
    return released.then(() => answer(request));
  });
  const [first, second] = [send(1, { signal: controller.signal }), send(2)];

  await assert.rejects(first, { name: "UnknownOutcomeError" });
  released.resolve();
  assert.equal(await second, "id-2");
  assert.equal(requests.length, 1);
});

test("a request that nobody waits for any more makes room for the next", async (t) => {
  const { send, requests } = await client(t, (request) =>
    request.url === MERGED ? hang() : answer(request),
  );
  const controller = new AbortController();
  const sendTwo = () =>
    Promise.allSettled([1, 2].map((content) => send(content, { signal: controller.signal })));
  await occupy(sendTwo, requests);

  controller.abort();
  assert.equal(await send(3), "id-3");
});

for (const [limit, count, body] of [
  ["100,000 sends", 100_000, "1"],
  // With its context and two commas, each has 128 KiB.
  ["512 MiB", 4096, "1".repeat((128 << 10) - 25)],
]) {
  test(`a send fails at once while ${limit} are queued, and not afterwards`, async (t) => {
    const { url } = await fakeNode(t, () => [202, accepted(1)]);
    const merger = new Merger();
    const request = { method: "POST", target: "/messages", context: { idempotency_key: "k" }, body };
    const start = () => merger.startAttempt({ node: url, token: "" }, request);

    const queued = range(count).map(start);
    const refused = start();
    for (const { cancel } of queued) cancel();

    assert.match((await queued.at(-1).outcome).problem.detail, /behind earlier sends/);
    const { problem, ...retry } = await refused.outcome;
    assert.match(problem.detail, /queue is full/);
    assert.deepEqual(retry, { mayHaveSucceeded: false });
    assert.equal((await start().outcome).result.id, "id-1");
  });
}

test("fake timers do not hold up a send", async (t) => {
  const { send } = await client(t);
  t.mock.timers.enable();
  assert.equal(await send(1), "id-1");
});
