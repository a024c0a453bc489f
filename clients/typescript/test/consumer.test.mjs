// The calls of a consumer, against a server that follows a script.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Hub, Receiver, Reject } from "message-hub";

import { deferred, fakeNode, recordingLogger, until } from "./support.mjs";

const problem = (status) => ({ status, code: "HUB-1000", detail: "why" });
const envelope = (id) => ({
  id,
  message_type: "t",
  content: null,
  metadata: {},
  attempt: 1,
  created_at: new Date(),
});

/** Runs a consumer against a node with a backlog. `intercept` can respond to a call, and `judge` to a result. */
async function consume(t, backlog, handler, { intercept, judge = ({ id }) => ({ id }), ...options } = {}) {
  const stop = new AbortController();
  const stopped = deferred();
  const taken = [];
  const { url, requests } = await fakeNode(t, async (request) => {
    const { max, ahead, results = [] } = JSON.parse(request.body);
    if (!request.url.endsWith("/receive")) return [200, {}];
    if (results.length === 0 && backlog.length === 0) await stopped;
    const response = results.length > 0 && intercept?.();
    if (response) return response;

    taken.push(...results.map(({ action, id }) => `${action} ${id}`));
    return [200, { messages: backlog.splice(0, max + ahead).map(envelope), results: results.map(judge) }];
  });

  const logger = recordingLogger();
  const hub = new Hub({ service: "a", url, logger });
  const ended = hub.consume(new Receiver().on("t", handler), { ...options, signal: stop.signal });
  function shutDown() {
    stop.abort();
    stopped.resolve();
    return ended;
  }
  return { taken, requests, warnings: logger.warnings, shutDown };
}

test("a refused result is logged with its id, but a nack that is late counts as done", async (t) => {
  function handler({ id }) {
    if (id.endsWith("nack")) throw new Reject("no");
  }
  const judge = ({ id }) => (id === "good" ? { id } : problem(id.startsWith("late") ? 409 : 422));
  const { taken, warnings, shutDown } = await consume(
    t,
    ["good", "late ack", "late nack", "bad nack"],
    handler,
    { judge },
  );
  await until(() => taken.length === 4);
  await shutDown();

  assert.deepEqual(warnings.sort(), [
    "the hub refused the ack of late ack: why",
    "the hub refused the nack of bad nack: why",
  ]);
});

test("a result outlasts a proxy's refusal, even during a shutdown", async (t) => {
  const refusals = [[404, ""]];
  const { taken, warnings, shutDown } = await consume(t, ["a"], () => {}, {
    intercept: () => refusals.pop(),
  });
  await until(() => warnings.length > 0);
  await shutDown();
  assert.deepEqual(taken, ["ack a"]);
});

test("a result is dropped with a warning if the hub refuses the whole call", async (t) => {
  const { warnings, shutDown } = await consume(t, ["a"], () => {}, { intercept: () => [403, problem(403)] });
  await until(() => warnings.length > 0);
  await shutDown();
  assert.deepEqual(warnings, [
    "the hub did not take the result of a, which may arrive again: NotAcceptedError: HUB-1000: why",
  ]);
});

test("messages that wait behind a slow handler are released, while its lease is extended", async (t) => {
  const backlog = Array.from({ length: 100_000 }, (_, index) => `${index}`);
  const finished = deferred();
  const started = [];
  let slow;
  function handler({ id }) {
    started.push(id);
    // At least one more has left the node.
    if (!slow && backlog[0] - id > 1) slow = id;
    return id === slow ? finished : undefined;
  }
  const { taken, requests, shutDown } = await consume(t, backlog, handler, {
    concurrency: 1,
    leaseSeconds: 1,
  });
  const extensions = () => requests.map(({ url }) => url).filter((url) => url.endsWith("/extend"));

  await until(() => taken.includes(`release ${Number(slow) + 1}`) && extensions().length > 0);
  assert.equal(started.at(-1), slow);
  assert.ok(extensions().includes(`/api/v1/messages/${slow}/extend`));
  finished.resolve();
  await shutDown();
  assert.equal(taken.length, Number(backlog[0]));
});
