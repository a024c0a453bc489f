/** Waits for the end of a saga. */

import { MAX_WAIT_MS } from "./replies.js";
import type { Schemas } from "./schema.js";
import { path, type Transport } from "./transport.js";

/** The statuses in which a saga moves by itself. */
export const SAGA_ACTIVE = ["running", "compensating"];

/** Short waits leave time to fail over if a node hangs. */
export async function awaitSaga(
  transport: Transport,
  id: string,
  timeoutMs: number,
  signal?: AbortSignal,
): Promise<Schemas["SagaView"]> {
  const deadline = performance.now() + timeoutMs;
  let leftMs = timeoutMs;
  for (;;) {
    const wait = Math.ceil(Math.min(leftMs, timeoutMs / 3, MAX_WAIT_MS) / 1000);
    const target = `${path("sagas", id)}?wait=${wait}`;
    const saga = await transport.run<Schemas["SagaView"]>("GET", target, { waitMs: wait * 1000, signal });
    leftMs = deadline - performance.now();
    if (leftMs <= 0 || !SAGA_ACTIVE.includes(saga.status)) return saga;
  }
}
