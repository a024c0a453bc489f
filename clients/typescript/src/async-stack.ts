/**
 * Tells whether a function awaits the running code.
 *
 * `AsyncLocalStorage` knows only who started a chain of callbacks: a shared queue runs everybody's jobs in the
 * context of its first caller. V8's async stack trace (https://v8.dev/docs/stack-trace-api) follows the result
 * instead, and ends at a callback or at a promise with several consumers.
 */

import { setImmediate } from "node:timers/promises";

/** `abandoned` is a branch of a `Promise.all` that nothing awaits any more, as after another branch has failed. */
type Relation = "awaited" | "abandoned" | "unknown";

let count = 0;

/** A frame that can be found in async stack traces. */
export class StackMarker {
  #frame: (() => unknown) | undefined;
  #name: string | undefined;

  /** Call it once. */
  run<T>(work: () => T | Promise<T>): Promise<T> {
    const frame = async () => await work();
    this.#frame = frame;
    return frame();
  }

  /** How the caller, which must await this, is related to the work of `run`. */
  async relationOfCaller(): Promise<Relation> {
    // Its own callers have yet to reach their `await`.
    await setImmediate();

    // Named only now, because that is slow, and most markers are never looked for.
    this.#name ??= `messageHub${++count}`;
    if (this.#frame) Object.defineProperty(this.#frame, "name", { value: this.#name });

    const frames = callSites();
    if (frames.some((frame) => frame.getFunctionName() === this.#name)) return "awaited";
    return frames.at(-1)?.isPromiseAll() ? "abandoned" : "unknown";
  }
}

function callSites(): NodeJS.CallSite[] {
  // eslint-disable-next-line @typescript-eslint/unbound-method -- It is only put back.
  const { prepareStackTrace, stackTraceLimit } = Error;
  try {
    Error.prepareStackTrace = (_, frames) => frames;
    Error.stackTraceLimit = Infinity;
    return new Error().stack as unknown as NodeJS.CallSite[];
  } finally {
    Object.assign(Error, { prepareStackTrace, stackTraceLimit });
  }
}
