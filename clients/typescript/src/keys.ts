/** Idempotency keys. */

import { randomBytes } from "node:crypto";

const RANDOM_BYTES = 10;
/** A call for random bytes costs about as much for one key as for all of these. */
const KEYS_PER_DRAW = 256;

let random = Buffer.alloc(0);
let used = 0;

/** It begins with the time, which keeps the hub's index of keys compact. */
export function newKey(): string {
  if (used === random.length) [random, used] = [randomBytes(RANDOM_BYTES * KEYS_PER_DRAW), 0];
  used += RANDOM_BYTES;
  return `${Date.now().toString(16).padStart(12, "0")}-${random.toString("hex", used - RANDOM_BYTES, used)}`;
}

/** Refuses a value whose text is the same for every call. */
export function keyText(key: unknown): string {
  const text = String(key);
  if (
    typeof key === "boolean" ||
    typeof key === "function" ||
    (typeof key !== "string" && /^(NaN|Invalid Date|\[object .*)$/.test(text))
  )
    throw new TypeError("idempotencyKey must be a string");
  return text;
}
