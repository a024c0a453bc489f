/** Waits that end early, and leave no timer behind. */

import { setTimeout } from "node:timers/promises";

export const DAY_MS = 86_400_000;

/** Resolves to false if the signal ends the wait. Without `ref`, the wait does not keep the process alive. */
export function sleep(ms: number, signal?: AbortSignal, ref = true): Promise<boolean> {
  return setTimeout(Math.max(ms, 0), true, { signal, ref }).catch(() => false);
}

/** Waits until all promises have settled, but at most `ms`. */
export async function settledWithin(ms: number, promises: Iterable<Promise<unknown>>): Promise<void> {
  const timer = new AbortController();
  await Promise.race([Promise.allSettled(promises), sleep(ms, timer.signal)]);
  timer.abort();
}

/** Resolves when the signal aborts. */
export function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve();
    else signal.addEventListener("abort", () => resolve(), { once: true });
  });
}

/** Like `work`, but rejects with the reason as soon as the signal aborts. */
export async function unlessAborted<T>(work: Promise<T>, signal?: AbortSignal): Promise<T> {
  const { promise: abort, reject } = Promise.withResolvers<never>();
  const onAbort = () => reject(signal?.reason);
  if (signal?.aborted) onAbort();
  signal?.addEventListener("abort", onAbort);
  try {
    return await Promise.race([abort, work]);
  } finally {
    signal?.removeEventListener("abort", onAbort);
  }
}

/** Runs a function after this turn of the event loop, even if a test installs fake timers later on. */
export const afterThisTurn: (callback: () => void) => unknown = setImmediate;
