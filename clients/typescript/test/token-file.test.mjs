// MESSAGE_HUB_TOKEN_FILE follows a file that is renewed.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { after, beforeEach, test } from "node:test";

import { Hub, Receiver } from "message-hub";
import { HubServer } from "message-hub/testing";

import { pullService, recordingLogger, until } from "./support.mjs";

const server = await HubServer.start();
after(() => server.close());

const echo = createServer(({ headers }, response) => response.end(JSON.stringify(headers)));
await once(echo.listen(0, "127.0.0.1"), "listening");
const echoUrl = `http://127.0.0.1:${echo.address().port}`;
after(() => echo.close().closeAllConnections());

let folder, file, logger;
beforeEach(() => {
  folder = mkdtempSync(join(server.folder, "token-"));
  file = join(folder, "token");
  logger = recordingLogger();
  Object.assign(process.env, { MESSAGE_HUB_TOKEN: "", MESSAGE_HUB_TOKEN_FILE: file });
});

const client = (options) => new Hub({ service: "shop", url: server.url, logger, ...options });
const echoClient = (options) => client({ url: echoUrl, ...options });
const tokenOf = async (hub) => (await hub.call("GET", "/services")).authorization.replace("Bearer ", "");
const receiver = () => new Receiver().on("ping", () => "pong");
const warnings = (pattern) => logger.warnings.filter((text) => text.match(pattern)).length;

test("an option and the token variable take precedence", async () => {
  writeFileSync(file, "file");
  assert.equal(await tokenOf(echoClient()), "file");

  process.env.MESSAGE_HUB_TOKEN = "variable";
  assert.equal(await tokenOf(echoClient()), "variable");
  assert.equal(await tokenOf(echoClient({ token: "option" })), "option");
});

test("a file works as editors write it", async () => {
  const text = "\ufeff abc \r\n\r\n";
  for (const content of [text, Buffer.from(text, "utf16le"), Buffer.from(text, "utf16le").swap16()]) {
    writeFileSync(file, content);
    assert.equal(await tokenOf(echoClient()), "abc");
  }
});

test("a swapped link, a rename and a rewrite are followed", async () => {
  for (const name of ["first", "second"]) {
    mkdirSync(join(folder, name));
    writeFileSync(join(folder, name, "token"), name);
  }
  symlinkSync("first", join(folder, "..data"));
  symlinkSync("..data/token", file);
  const hub = echoClient();
  assert.equal(await tokenOf(hub), "first");

  symlinkSync("second", join(folder, "..next"));
  renameSync(join(folder, "..next"), join(folder, "..data"));
  assert.equal(await tokenOf(hub), "second");

  renameSync(join(folder, "first/token"), file);
  assert.equal(await tokenOf(hub), "first");

  writeFileSync(file, "third");
  assert.equal(await tokenOf(hub), "third");
});

test("a file that becomes empty or missing keeps its token, with one warning", async () => {
  const hub = echoClient();
  for (const text of ["abc", "", "\n"]) {
    writeFileSync(file, text);
    assert.equal(await tokenOf(hub), "abc");
  }

  rmSync(file);
  assert.equal(await tokenOf(hub), "abc");
  assert.equal(warnings("using the last token"), 1);
});

test("a file that was never readable fails with its path and cause", async () => {
  const hub = client({ timeoutMs: 100 });
  for (const [cause, text] of Object.entries({ "no such file": null, empty: "\n", "line break": "a\nb" })) {
    if (text) writeFileSync(file, text);

    const expected = { name: "NotAcceptedError", message: new RegExp(`${file}: .*${cause}`) };
    await assert.rejects(hub.send("mail", "t", 1), expected);
    await assert.rejects(hub.consume(receiver()), expected);
  }
});

test("a call waits for a file that is written late", async () => {
  const token = tokenOf(echoClient());
  await until(() => warnings(file));
  writeFileSync(file, "abc");
  assert.equal(await token, "abc");
});

test("a consumer that starts with a refused token fails", async () => {
  writeFileSync(file, "refused");
  await assert.rejects(client().consume(receiver()), { code: "HUB-1102" });
});

test("a running consumer and its ack wait for a late renewal", async (t) => {
  const sender = await pullService(server, "worker");
  writeFileSync(file, server.token);
  const expiring = receiver().on("expire", () => writeFileSync(file, "refused"));
  const sent = await sender.send("worker", "expire", null);

  const stop = new AbortController();
  const consumer = client({ service: "worker", timeoutMs: 1500 }).consume(expiring, { signal: stop.signal });
  t.after(async () => {
    stop.abort();
    await consumer;
  });
  // The second refusal comes after the client's timeout.
  await until(() => warnings(/cannot receive.*HUB-1102/) >= 2);

  writeFileSync(file, server.token);
  assert.equal((await sender.call("GET", `/messages/${sent}?wait=20`)).status, "delivered");
  assert.equal(await sender.request("worker", "ping", null), "pong");
});

test("heartbeats recover after a late renewal", async (t) => {
  const operator = server.client("operator");
  writeFileSync(file, server.token);
  const hub = client({ service: "alive" });
  t.after(() => hub.close());

  const { service } = await hub.register({
    url: `${echoUrl}/hub`,
    health_check: { kind: "ttl", interval_s: 1 },
  });
  writeFileSync(file, "refused");
  await until(() => warnings(/a heartbeat failed.*HUB-1102/));
  await operator.call("DELETE", `/services/alive/instances/${service.instances[0].id}`);

  writeFileSync(file, server.token);
  await until(async () => (await operator.call("GET", "/services/alive")).instances.length > 0);
});

test("the test server ignores an inherited file", async () => {
  const hub = client({ service: "early" });
  server.connect(hub);
  await hub.register({ delivery: { mode: "pull" } });

  assert.match(await server.run("services", "list"), /early/);
});
