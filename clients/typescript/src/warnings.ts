/** Warnings about how a program is written, which would otherwise repeat for every message. */

import type { Logger } from "./config.js";

const given = new Set<string>();

export function warnOnce(logger: Logger, text: string): void {
  if (!given.has(text)) logger.warn(text);
  given.add(text);
}
