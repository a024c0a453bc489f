/** The requests that start, signal and abort a saga, and the wait for its end. */

import type { Hub } from "./hub.js";
import { path } from "./paths.js";
import { withTenant } from "./propagation.js";
import { MAX_WAIT_MS } from "./replies.js";
import type { Schemas } from "./schema.js";
import type { Transport } from "./transport.js";

export interface SagaOptions {
  /** Names the saga among those of this service. It is free again only once the saga is compensated. */
  key?: string;
  /** Makes a repeat start no second saga. */
  idempotencyKey?: string;
  /** The time for all actions before the pivot, without waits; default 300. */
  timeoutSeconds?: number;
  /** The message that this service gets once the saga is completed or compensated. Its content is a `SagaEnd`. */
  onEnd?: Schemas["SagaEndInput"];
  /** The tenant of all its messages. Default in a handler: that of its message, unless `NO_TENANT`. */
  tenant?: string;
}

/** Picks a saga. With both, `id` decides, and `key` keeps the rows of an outbox in order. */
export interface SagaSelector {
  /** Means the newest saga with this key. */
  key?: string;
  id?: string;
}

export interface SignalOptions extends SagaSelector {
  /** What later messages of the saga find in `signals`: up to 4 KiB of JSON. Default: null. */
  value?: unknown;
  /** In place of `value`: the reason why the saga must compensate. */
  reject?: string;
  /** The service that has started the saga of `key`; default: this one. */
  sender?: string;
}

/** How a saga has ended. `context` is that of `onEnd`. Reading a reply in `dropped_replies` throws. */
export type SagaEnd<Context = unknown> = Omit<Schemas["SagaEnd"], "context"> & { context: Context };

/** The statuses in which a saga moves by itself. */
export const SAGA_ACTIVE = ["running", "compensating"];

export const MAX_WAIT_DAYS = 90;

/** The body of a start, without its sender and its key. */
export function toSagaInput(
  steps: Schemas["SagaStepInput"][],
  { timeoutSeconds, onEnd, tenant }: SagaOptions,
): Schemas["SagaInput"] {
  return withTenant({ timeout_seconds: timeoutSeconds, steps, on_end: onEnd, tenant });
}

/** The body of a signal, without what picks its saga. */
export function toSignalInput(step: string, { value, reject }: SignalOptions): object {
  return { step, value: value ?? undefined, reject: reject ?? undefined };
}

export function requireSelector({ key, id }: SagaSelector): void {
  if ((key ?? id ?? null) === null) throw new TypeError("name the saga: pass its key or its id");
}

/** The path and the body of a call about the saga with the id, or else about the newest one with the key. */
export function toSagaCall(
  action: "signal" | "abort",
  sender: string,
  { key, id }: SagaSelector,
  body?: object,
): [target: string, body?: object] {
  requireSelector({ key, id });
  if (id !== undefined && id !== null) return [path("sagas", id, action), body];
  return [path("sagas", action), { ...body, sender_service: sender, key }];
}

/** The sagas of all pages, newest first. */
export async function listSagas(
  hub: Hub,
  filters: Record<string, string>,
  signal?: AbortSignal,
): Promise<Schemas["SagaItem"][]> {
  const query = new URLSearchParams(filters);
  const sagas = [];
  for (;;) {
    const target = `/sagas?${query.toString()}`;
    const page = await hub.call<Schemas["SagaPage"]>("GET", target, undefined, { signal });
    sagas.push(...page.items);
    if (!page.next_cursor) return sagas;
    query.set("cursor", page.next_cursor);
  }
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
