// Retries and errors, against servers that fail on purpose.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";

import { Hub } from "message-hub";

const problem =
  (status, code = "HUB-1000", fields = {}) =>
  (_, response) =>
    response.writeHead(status).end(JSON.stringify({ status, code, detail: "why", ...fields }));
const page = (status) => (_, response) => response.writeHead(status).end("<p>a proxy");

/** A client with one node for each listener. `null` is a node that is down. */
async function client(t, listeners, options) {
  const servers = listeners.map((listener) => createServer(listener).listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const url = servers.map((server) => `127.0.0.1:${server.address().port}/`).join(", ");
  servers.forEach((server, index) =>
    listeners[index] ? t.after(() => server.close().closeAllConnections()) : server.close(),
  );
  return new Hub({ service: "a", url, ...options });
}

for (const [failure, first, last, name] of [
  ["a refused connection", null, problem(401), "NotAcceptedError"],
  ["a node's 503", problem(503), problem(401), "NotAcceptedError"],
  [
    "a batch for a full backlog",
    problem(422, "HUB-1209", { retry_after_ms: 1 }),
    problem(401),
    "NotAcceptedError",
  ],
  ["429 and a web page", problem(429), page(200), "NotAcceptedError"],
  ["a cut connection", (request) => request.socket.destroy(), problem(401), "UnknownOutcomeError"],
  ["504", problem(504), problem(401), "UnknownOutcomeError"],
  ["a key in progress", problem(409, "HUB-1205"), problem(401), "UnknownOutcomeError"],
  ["a proxy's 503", page(503), problem(401), "UnknownOutcomeError"],
  ["504 and a rollback", problem(504), problem(409, "HUB-1612"), "RolledBackError"],
]) {
  test(`a refusal after ${failure} is a ${name}`, async (t) => {
    const second = t.mock.fn(last);
    await assert.rejects((await client(t, [first, second])).send("b", "t", 1), { name });
    assert.equal(second.mock.callCount(), 1);
  });
}

test("a malformed request is a TypeError, and no failure of a node", async (t) => {
  const node = t.mock.fn(problem(401));
  const hub = await client(t, [node], { timeoutMs: 1000 });

  await assert.rejects(hub.call("GET", "/topics", {}), TypeError);
  await assert.rejects(hub.call("NO METHOD", "/topics"), TypeError);
  assert.equal(node.mock.callCount(), 0);
});

test("a redirect is not followed", async (t) => {
  const node = t.mock.fn((_, response) => response.writeHead(307, { location: "/elsewhere" }).end());
  const hub = await client(t, [node]);

  await assert.rejects(hub.send("b", "t", 1), { name: "NotAcceptedError", status: 307 });
  assert.equal(node.mock.callCount(), 1);
});

test("a Retry-After beyond the timeout fails without another attempt", async (t) => {
  const node = t.mock.fn(problem(429, "HUB-1210", { retry_after_ms: 31_000 }));
  await assert.rejects((await client(t, [node])).send("b", "t", 1), { name: "NotAcceptedError" });
  assert.equal(node.mock.callCount(), 1);
});

test("a token whose key the hub has not fetched yet is retried", async (t) => {
  const node = t.mock.fn((_, response) => response.end('{"id":"7"}'));
  node.mock.mockImplementationOnce((request, response) =>
    problem(503, "HUB-1106")(request, response.setHeader("retry-after", "1")),
  );

  assert.equal(await (await client(t, [node])).send("b", "t", 1), "7");
  assert.equal(node.mock.callCount(), 2);
});

test("a node that hangs leaves time for the next, which is then asked first", async (t) => {
  const hanging = t.mock.fn();
  const hub = await client(t, [hanging, (_, response) => response.end('{"id":"7"}')], { timeoutMs: 8000 });
  assert.deepEqual([await hub.send("b", "t", 1), await hub.send("b", "t", 2)], ["7", "7"]);
  assert.equal(hanging.mock.callCount(), 1);
});

test("a request fails over from a node that hangs", async (t) => {
  const hub = await client(t, [
    () => {},
    (_, response) => response.end('{"status":"delivered","reply":{"body":7}}'),
  ]);
  assert.equal(await hub.request("b", "t", 1, { timeoutMs: 6000 }), 7);
});

test("an abort has an unknown outcome only once the request is under way", async (t) => {
  const controller = new AbortController();
  const hub = await client(t, [() => controller.abort()]);
  const options = { signal: controller.signal, idempotencyKey: "k" };
  await assert.rejects(hub.send("b", "t", 1, options), { name: "UnknownOutcomeError", idempotencyKey: "k" });
  await assert.rejects(hub.send("b", "t", 1, options), { name: "NotAcceptedError" });
});

test("a long wait consists of calls that a proxy does not cut", async (t) => {
  const hub = await client(t, [({ url }, response) => response.end(JSON.stringify({ url }))]);
  assert.match((await hub.waitForSaga("id", { timeoutMs: 3_600_000 })).url, /wait=25$/);
});

test("a call whose key the hub does not remember is not repeated once it may have taken effect", async (t) => {
  for (const target of ["/services/a/test", "/cluster/transfer-leader"]) {
    const last = t.mock.fn(problem(401));
    const hub = await client(t, [problem(503), problem(504), last]);

    await assert.rejects(hub.call("POST", target), { name: "UnknownOutcomeError" });
    assert.equal(last.mock.callCount(), 0);
  }
});
