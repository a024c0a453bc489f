/** Finds out whether the application has committed the transaction of a manual outbox. */

import type { Logger } from "./config.js";
import type { Database } from "./database.js";
import { unlessAborted } from "./timers.js";
import { warnOnce } from "./warnings.js";

/** The application may hold the lock, or the last connection of the pool, that the read waits for. */
const READ_MS = 3000;

/** `hub.outbox` names no database, so it looks into those that this process has opened. */
let databases: WeakRef<Database<unknown>>[] = [];

export function trackDatabase(database: Database<unknown>): void {
  databases = [...databases.filter((reference) => reference.deref()), new WeakRef(database)];
}

/** Without any database, only the application's word is left. */
export async function mayConfirm(messageId: string, sender: string, logger: Logger): Promise<boolean> {
  const open = databases.flatMap((reference) => reference.deref() ?? []);
  if (open.length === 0) {
    warnOnce(
      logger,
      `${sender} has no \`database\`, so its outbox takes the return of the callback as your word that you have committed: create and keep one, or catch a failed commit outside of the callback`,
    );
    return true;
  }

  let cause = "hub_outbox has no committed row for it";
  for (const database of open) {
    try {
      if (await unlessAborted(database.hasCommitted(messageId), AbortSignal.timeout(READ_MS))) return true;
    } catch (error) {
      cause = `cannot read hub_outbox: ${String(error)}`;
    }
  }
  logger.warn(`${messageId} waits for the hub's check-back: ${cause}`);
  return false;
}
