/** Notices that no relay sends the rows of `hub_outgoing`. */

import type { Executor } from "./adapter.js";
import type { Logger } from "./config.js";

const MINUTE_AGO = { postgres: "now() - interval '1 minute'", sqlite: "datetime('now', '-1 minute')" };

export async function warnIfNoRelay(executor: Executor, logger: Logger): Promise<void> {
  const stale = await executor.query(
    `SELECT 1 FROM (SELECT created_at FROM hub_outgoing WHERE status = 'pending' ORDER BY id LIMIT 1) AS oldest
     WHERE created_at < ${MINUTE_AGO[executor.dialect]}`,
  );
  if (stale.length > 0)
    logger.warn("a message has waited in hub_outgoing for over a minute: is `message-hub relay` running?");
}
