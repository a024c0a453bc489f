/** JSON as the SDK reads and sends it. */

import { types } from "node:util";

/** Ends the search in a value that contains itself. */
const MAX_PLAIN_DEPTH = 32;
/** Finds every integer that is not safe, and few other things. */
const LONG_INTEGER = /(?:^|[:,[])\s*-?\d{16}/;
const INTEGER = /^-?\d+$/;

/** TypeScript does not declare it yet. */
const { rawJSON } = JSON as JSON & { rawJSON: (text: string) => unknown };

/** A value stands for work that has not run, or not to its end. */
export class NotAwaitedError extends TypeError {}

/** Like `JSON.parse`, but an integer beyond `Number.MAX_SAFE_INTEGER` becomes a `bigint`. */
export function parse(text: string): unknown {
  // A reviver makes it several times slower.
  if (!LONG_INTEGER.test(text)) return JSON.parse(text);

  return JSON.parse(text, (_, value: unknown, context?: { source: string }) => {
    const isRounded = typeof value === "number" && !Number.isSafeInteger(value);
    return isRounded && context && INTEGER.test(context.source) ? BigInt(context.source) : value;
  });
}

/** Like `JSON.stringify`, but writes a `bigint` as a number, and refuses what would arrive changed. */
export function stringify(body: unknown): string {
  // A replacer makes it several times slower.
  if (isPlainThroughout(body, MAX_PLAIN_DEPTH)) return JSON.stringify(body);

  const paths = new Map<unknown, string>();
  return JSON.stringify(body, function (this: Record<string, unknown>, key, value: unknown) {
    if (typeof value === "bigint") return rawJSON(String(value));

    const parent = paths.get(this) ?? "";
    const path = Array.isArray(this) ? `${parent}[${key}]` : parent ? `${parent}.${key}` : key;
    if (typeof value === "object") paths.set(value, path);

    // `value` is already the result of `toJSON`.
    const original = this[key];
    if (value !== original || !isPlain(value)) requireSendable(original, value, path || "the value");
    return value;
  });
}

function requireSendable(original: unknown, value: unknown, path: string): void {
  if (isThenable(original) || isThenable(value)) throw new NotAwaitedError(`${path} is a promise: await it`);
  if (isLazy(value)) throw new NotAwaitedError(`${path} is a generator or iterator: run it to its end`);
  if (value === null && types.isDate(original)) throw new TypeError(`${path} is an invalid date`);
  if (typeof value === "number" && !Number.isFinite(value))
    throw new TypeError(`${path} is ${value}, which JSON does not have`);
  if (isOpaque(value)) throw new TypeError(`${path} is of the type ${tag(value)}, which JSON does not have`);
}

/** The JSON values of a body, with all fields in the order of their names. */
export function sortedCopy(body: unknown): unknown {
  return JSON.parse(stringify(body), (_, value: unknown, context?: { source: string }) => {
    // The digits of a number from `JSON.rawJSON` may not fit into a double.
    if (typeof value === "number" && context && String(value) !== context.source)
      return rawJSON(context.source);

    if (typeof value !== "object" || value === null || Array.isArray(value)) return value;
    return Object.fromEntries(Object.entries(value).sort(([one], [other]) => (one < other ? -1 : 1)));
  });
}

/** The query of an ORM is no `Promise`, and runs only when it is awaited. */
export function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as { then?: unknown } | null | undefined)?.then === "function";
}

/** Whether its code runs only while it is read, like that of a generator or of `set.values().map(…)`. */
export function isLazy(value: unknown): boolean {
  return types.isGeneratorObject(value) || (typeof value === "object" && tag(value) === "Iterator Helper");
}

export function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value);
}

/** Nearly all values are, and need none of the slower checks. It says nothing about their members. */
function isPlain(value: unknown): boolean {
  if (typeof value === "string" || typeof value === "boolean" || value === null) return true;
  if (typeof value !== "object") return Number.isFinite(value);
  if (isThenable(value) || Symbol.toStringTag in value) return false;
  return Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype;
}

function isPlainThroughout(value: unknown, depth: number): boolean {
  if (typeof value !== "object" || value === null) return value === undefined || isPlain(value);
  if (depth === 0 || !isPlain(value) || "toJSON" in value) return false;

  if (Array.isArray(value)) return value.every((item) => isPlainThroughout(item, depth - 1));
  for (const key in value) {
    if (!isPlainThroughout(value[key as keyof object], depth - 1)) return false;
  }
  return true;
}

/** Whether its properties do not show what it is, like those of a `Map`, an `Error` or a `Uint8Array`. */
function isOpaque(value: unknown): boolean {
  if (typeof value !== "object" || value === null || types.isBoxedPrimitive(value)) return false;
  if (types.isMap(value) || types.isSet(value) || types.isTypedArray(value) || isError(value)) return true;
  // A handler may pass its whole message on, whose signal is no data.
  return !["Object", "Array", "AbortSignal"].includes(tag(value)) && Object.keys(value).length === 0;
}

function tag(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}
