/** JSON as the SDK sends it. */

import { types } from "node:util";

/** A value stands for work that has not run, or not to its end. */
export class NotAwaitedError extends TypeError {}

/** Like `JSON.stringify`, but refuses what that would turn into `{}` or `null`. */
export function stringify(body: unknown): string {
  return JSON.stringify(body, function (this: Record<string, unknown>, key, value: unknown) {
    const name = key || "the value";
    if (types.isPromise(value)) throw new NotAwaitedError(`${name} is a promise: await it`);
    if (types.isGeneratorObject(value))
      throw new NotAwaitedError(`${name} is a generator: run it to its end`);
    // `value` is already the result of `toJSON`.
    if (value === null && types.isDate(this[key])) throw new TypeError(`${name} is an invalid date`);
    if (typeof value === "number" && !Number.isFinite(value))
      throw new TypeError(`${name} is ${value}, which JSON does not have`);
    if (isOpaque(value))
      throw new TypeError(`${name} is of the type ${tag(value)}, which JSON does not have`);
    return value;
  });
}

/** Whether its data is not in its properties, like that of a `Map`, a `RegExp` or a `Blob`. */
function isOpaque(value: unknown): boolean {
  if (typeof value !== "object" || value === null || types.isBoxedPrimitive(value)) return false;
  if (types.isMap(value) || types.isSet(value)) return true;
  // A handler may pass its whole message on, whose signal is no data.
  return !["Object", "Array", "AbortSignal"].includes(tag(value)) && Object.keys(value).length === 0;
}

function tag(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}
