/** Finds mistakes in a handler when it is registered, rather than when its first message arrives. */

import { types } from "node:util";

/** Throws unless a call can run the handler. `usage` shows how to pass one. */
export function requireHandler(handler: unknown, usage: string): void {
  if (typeof handler !== "function") throw new TypeError(`the handler must be a function: write ${usage}`);
  if (types.isGeneratorFunction(handler))
    throw new TypeError(`the handler is a generator, so a call would not run it: write ${usage}`);
  if (/^class[\s{]/.test(Function.prototype.toString.call(handler)))
    throw new TypeError(`the handler is a class, which cannot be called: write ${usage}`);
}
