/** The request that starts a saga, and the wait for its end. */

import { withTenant } from "./propagation.js";
import { MAX_WAIT_MS } from "./replies.js";
import type { Schemas } from "./schema.js";
import { path, type Transport } from "./transport.js";

export interface SagaOptions {
  /** Makes a repeat start no second saga. */
  idempotencyKey?: string;
  /** The time for all actions before the pivot; default 300. */
  timeoutSeconds?: number;
  /** The message that this service gets once the saga is completed or compensated. Its content is a `SagaEnd`. */
  onEnd?: Schemas["SagaEndInput"];
  /** The tenant of all its messages. Default in a handler: the tenant of the handled message. */
  tenant?: string;
}

/** How a saga has ended. `context` is that of `onEnd`. */
export type SagaEnd<Context = unknown> = Omit<Schemas["SagaEnd"], "context"> & { context: Context };

/** The statuses in which a saga moves by itself. */
export const SAGA_ACTIVE = ["running", "compensating"];

/** The body of a start, without its sender. */
export function toSagaInput(
  steps: Schemas["SagaStepInput"][],
  { timeoutSeconds, onEnd, tenant }: SagaOptions,
): Schemas["SagaInput"] {
  return withTenant({ timeout_seconds: timeoutSeconds, steps, on_end: onEnd, tenant });
}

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
