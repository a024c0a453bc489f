/** Sends an instance's heartbeats in the background. */

import { codes, hasCode } from "./errors.js";
import { path } from "./paths.js";
import type { Schemas } from "./schema.js";
import { sleep } from "./timers.js";
import type { Transport } from "./transport.js";

/** Runs until the result is aborted. Calls `register` if the hub has removed the instance. */
export function startHeartbeats(
  transport: Transport,
  service: Schemas["ServiceView"],
  url: string,
  register: () => Promise<unknown>,
): AbortController {
  const own = new URL(url.replace(/\/+$/, "")).href;
  const instance = service.instances.find((candidate) => new URL(candidate.url).href === own);
  if (!instance)
    throw new TypeError(`cannot send heartbeats: write ${url} as \`message-hub services get\` shows it`);
  const target = path("services", service.name, "instances", instance.id, "heartbeat");
  const intervalMs = service.health_check.interval_s * 1000;
  const controller = new AbortController();
  const { signal } = controller;

  async function send(): Promise<void> {
    try {
      await transport.run("PUT", target, { timeoutMs: intervalMs, signal });
    } catch (error) {
      if (hasCode(error, codes.heartbeatUnknown) || hasCode(error, codes.noService)) await register();
      else if (!hasCode(error, codes.heartbeatNotExpected) && !signal.aborted) throw error;
    }
  }

  async function run(): Promise<void> {
    while (await sleep(intervalMs / 2, signal, false)) {
      await send().catch((error: unknown) => transport.logger.warn(`a heartbeat failed: ${String(error)}`));
    }
  }

  void run();
  return controller;
}
