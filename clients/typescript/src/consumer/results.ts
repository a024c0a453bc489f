/** The results that a consumer reports, and the body of the call that carries them. No I/O. */

import { DROPPED_REPLY, NO_REPLY, type Outcome } from "../outcome.js";
import type { Lease } from "./leases.js";

const MAX_RESULTS = 1000;
/** Proxies often refuse 1 MB. */
const MAX_BYTES = 512 << 10;

export interface Result {
  id: string;
  action: "ack" | "nack" | "release";
  json: string;
}

export function resultOf(lease: Lease, outcome: Outcome): Result {
  if (outcome === NO_REPLY) return toResult(lease, "ack");
  if (typeof outcome === "string") {
    // An application's inbox can return any text, which must not spoil the other results.
    if (outcome === DROPPED_REPLY || !isJson(outcome)) return toResult(lease, "ack", { reply_dropped: true });

    const ack = toResult(lease, "ack");
    return { ...ack, json: `${ack.json.slice(0, -1)},"reply":${outcome}}` };
  }

  const { kind, reason, delaySeconds, snooze, unreadable } = outcome;
  return toResult(lease, "nack", {
    reject: kind === "rejected",
    reason,
    delay_seconds: delaySeconds,
    snooze,
    unreadable,
  });
}

/** For a message whose handler has not begun. */
export function releaseOf(lease: Lease): Result {
  return toResult(lease, "release");
}

/** How many of the first results fit into one call: at least one, if there are any. */
export function countThatFit(results: Result[]): number {
  let count = 0;
  let bytes = 0;
  for (const { json } of results) {
    bytes += Buffer.byteLength(json) + 1;
    if (count === MAX_RESULTS || (count > 0 && bytes > MAX_BYTES)) break;
    count++;
  }
  return count;
}

/** The JSON of `fields`, with the results in `results`. */
export function withResults(fields: object, results: Result[]): string {
  const json = JSON.stringify(fields);
  if (results.length === 0) return json;
  return `${json.slice(0, -1)},"results":[${results.map((result) => result.json).join()}]}`;
}

function toResult({ id, attempt }: Lease, action: Result["action"], fields?: object): Result {
  return { id, action, json: JSON.stringify({ id, attempt, action, ...fields }) };
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
