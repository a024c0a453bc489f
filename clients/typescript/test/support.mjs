import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";

export async function until(condition) {
  const deadline = performance.now() + 60_000;
  while (!(await condition())) {
    assert.ok(performance.now() < deadline, "timed out");
    await setTimeout(20);
  }
}

/** A promise with its `resolve`. */
export function deferred() {
  const { promise, resolve } = Promise.withResolvers();
  return Object.assign(promise, { resolve });
}

export async function pullService(server, name) {
  const hub = server.client(name);
  await hub.register({ delivery: { mode: "pull" }, retry: { base_ms: 100 } });
  return hub;
}

export function recordingLogger() {
  const warnings = [];
  return { warnings, warn: (text) => warnings.push(text), error: console.error };
}

/** Serves until the test ends. Resolves to the port. */
export async function listen(t, server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    server.closeAllConnections?.();
  });
  return server.address().port;
}

/** A server that records its requests. `respond` gets each, and resolves to a status and a body. */
export async function fakeNode(t, respond) {
  const requests = [];
  const server = createServer(async (incoming, response) => {
    const { method, url, headers } = incoming;
    const request = { method, url, headers, body: await text(incoming) };
    requests.push(request);
    const [status, body] = await respond(request);
    response.writeHead(status).end(typeof body === "string" ? body : JSON.stringify(body));
  });
  return { url: `http://127.0.0.1:${await listen(t, server)}`, requests };
}

/** A `fakeNode` that passes requests on to a hub, unless `intercept` resolves to a response. */
export function proxyTo(t, hubUrl, intercept = () => {}) {
  async function forward({ method, url, headers, body }) {
    const options = { method, headers: { ...headers, connection: "close" }, body: body || undefined };
    const response = await fetch(hubUrl + url, options);
    return [response.status, await response.text()];
  }
  // The hub may stop while a request is under way.
  return fakeNode(
    t,
    async (request) => (await intercept(request)) ?? forward(request).catch(() => [502, ""]),
  );
}

/** A response that never comes. */
export const hang = () => new Promise(() => {});
