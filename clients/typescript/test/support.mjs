import assert from "node:assert/strict";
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
