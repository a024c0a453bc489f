// TLS, proxies and connections that stall or go stale.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempDisposableSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createSecureServer } from "node:http2";
import { createServer as createTcpServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";

import { Hub } from "message-hub";

import { deferred, fakeNode, listen } from "./support.mjs";

const run = promisify(execFile);
const folder = mkdtempDisposableSync(join(tmpdir(), "connections-"));
after(() => folder.remove());

const [keyFile, certFile] = [join(folder.path, "key.pem"), join(folder.path, "cert.pem")];
await run("openssl", [
  ..."req -x509 -newkey ed25519 -nodes -subj /CN=hub -addext subjectAltName=IP:127.0.0.1".split(" "),
  ...["-keyout", keyFile, "-out", certFile],
]);

/** A node that prefers HTTP/2, as a real one does. */
async function secureNode(t, listener) {
  const options = { key: readFileSync(keyFile), cert: readFileSync(certFile), allowHTTP1: true };
  return `https://127.0.0.1:${await listen(t, createSecureServer(options, listener))}`;
}

/** Runs a program that has `hub`. Resolves to its output, once it has exited by itself. */
async function program(code, env, setUp = "") {
  const script = `${setUp}
    const hub = new (require("message-hub").Hub)({ service: "a", timeoutMs: 2000 });
    (async () => { ${code} })();`;
  const { stdout } = await run(process.execPath, ["-e", script], { env, timeout: 60_000 });
  return stdout.trim();
}

test("a private authority is trusted through NODE_EXTRA_CA_CERTS, and the client speaks HTTP/1.1", async (t) => {
  const url = await secureNode(t, ({ httpVersion: id }, response) => response.end(JSON.stringify({ id })));

  const env = { MESSAGE_HUB_URL: url, NODE_EXTRA_CA_CERTS: certFile };
  assert.equal(await program('console.log(await hub.send("b", "t", 1))', env), "1.1");
  await assert.rejects(new Hub({ service: "a", url, timeoutMs: 100 }).send("b", "t", 1), {
    name: "NotAcceptedError",
    message: /NODE_EXTRA_CA_CERTS/,
  });
});

test("a connection that has gone silent is not used again", async (t) => {
  let deadPort;
  const url = await secureNode(t, ({ socket }, response) => {
    deadPort ??= socket.remotePort;
    if (socket.remotePort !== deadPort) response.end('{"id":"7"}');
  });

  const code = `
    await hub.send("b", "t", 1).catch((error) => console.log(error.name));
    console.log(await hub.send("b", "t", 2));`;
  const env = { MESSAGE_HUB_URL: url, NODE_EXTRA_CA_CERTS: certFile };
  assert.equal(await program(code, env), "UnknownOutcomeError\n7");
});

test("a connection that is not ready after ten seconds counts as not sent", async (t) => {
  const greeted = deferred();
  const port = await listen(
    t,
    createTcpServer((socket) => socket.on("data", greeted.resolve)),
  );
  const next = await fakeNode(t, () => [401, { status: 401, code: "HUB-1101" }]);
  const hub = new Hub({ service: "a", url: [`https://127.0.0.1:${port}`, next.url], timeoutMs: 3_600_000 });

  t.mock.timers.enable({ apis: ["setTimeout"] });
  const sent = hub.send("b", "t", 1);
  await greeted;
  t.mock.timers.tick(10_000);
  t.mock.timers.reset();
  await assert.rejects(sent, { name: "NotAcceptedError", code: "HUB-1101" });
});

test("a connection is used again, and one that the node has closed is replaced", async (t) => {
  const server = createServer(({ socket }, response) => response.end(`{"id":"${socket.remotePort}"}`));
  const hub = new Hub({ service: "a", url: `127.0.0.1:${await listen(t, server)}` });

  const first = await hub.send("b", "t", 1);
  assert.equal(await hub.send("b", "t", 2), first);
  server.closeIdleConnections();
  assert.notEqual(await hub.send("b", "t", 3), first);
});

test("a response that is cut off has an unknown outcome", async (t) => {
  const server = createServer((_, response) => response.write('{"id":', () => response.destroy()));
  const hub = new Hub({ service: "a", url: `127.0.0.1:${await listen(t, server)}`, timeoutMs: 100 });
  await assert.rejects(hub.send("b", "t", 1), { name: "UnknownOutcomeError", message: /aborted/ });
});

test("the client follows HTTP_PROXY if Node.js is told to", async (t) => {
  const node = await fakeNode(t, () => [202, { id: "direct" }]);
  const proxy = await fakeNode(t, () => [202, { id: "proxied" }]);
  const code = 'console.log(await hub.send("b", "t", 1))';
  const env = { MESSAGE_HUB_URL: node.url, HTTP_PROXY: proxy.url };

  assert.equal(await program(code, env), "direct");
  assert.equal(await program(code, { ...env, NODE_USE_ENV_PROXY: "1" }), "proxied");
  assert.equal(proxy.requests[0].url, `${node.url}/api/v1/messages`);
});

test("an instrumented node:http traces no request of the client", async (t) => {
  const { url, requests } = await fakeNode(t, () => [200, {}]);
  const setUp = `
    const { context, propagation, trace } = require("@opentelemetry/api");
    trace.setGlobalTracerProvider(new (require("@opentelemetry/sdk-trace").TracerProvider)());
    context.setGlobalContextManager(new (require("@opentelemetry/context-async-hooks").AsyncLocalStorageContextManager)());
    propagation.setGlobalPropagator(new (require("@opentelemetry/core").W3CTraceContextPropagator)());
    new (require("@opentelemetry/instrumentation-http").HttpInstrumentation)();`;
  const code = `
    await hub.call("GET", "/topics");
    require("node:http").get("${url}", (response) => response.resume());`;

  await program(code, { MESSAGE_HUB_URL: url }, setUp);
  assert.deepEqual(
    requests.map(({ headers }) => "traceparent" in headers),
    [false, true],
  );
});
