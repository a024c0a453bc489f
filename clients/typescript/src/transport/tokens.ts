/** Where the token of a request comes from. */

import { parseToken } from "../config.js";
import { unlessAborted } from "../timers.js";
import type { FailedAttempt } from "./responses.js";

export type TokenFunction = () => string | Promise<string>;

/** A token that is read when a request begins. Equal sources give equal tokens, so their sends can merge. */
export type TokenSource = string | { tokenFor(node: string): string };

/** Throws for a malformed token that no retry can change. */
export function readToken(source: TokenSource, node: string): string | FailedAttempt {
  if (typeof source === "string") return parseToken(source);
  try {
    return source.tokenFor(node);
  } catch (error) {
    return noToken((error as Error).message, error);
  }
}

export async function callForToken(get: TokenFunction, timeoutMs: number): Promise<string | FailedAttempt> {
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(new DOMException("timeout", "TimeoutError")), timeoutMs);
  try {
    const token = get();
    return parseToken(typeof token === "string" ? token : await unlessAborted(token, timeout.signal));
  } catch (error) {
    return noToken(`the token function failed: ${String(error)}`, error);
  } finally {
    clearTimeout(timer);
  }
}

function noToken(detail: string, error: unknown): FailedAttempt {
  return { problem: { detail }, mayHaveSucceeded: false, retryAfterMs: 0, tokenError: error as Error };
}
