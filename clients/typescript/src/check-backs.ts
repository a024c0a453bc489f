/** Answers the check-backs of a consumer's outbox. The hub cannot call a consumer, so it fetches them. */

import { CHECK_BACK } from "./batches.js";
import type { Database } from "./database.js";
import { codes, hasCode } from "./errors.js";
import type { Schemas } from "./schema.js";
import { sleep } from "./timers.js";
import { path, type Transport } from "./transport.js";

export async function pollCheckBacks(
  transport: Transport,
  service: string,
  database: Database<unknown>,
  signal: AbortSignal,
): Promise<void> {
  async function answerDue(): Promise<void> {
    const target = path("services", service, "check-backs");
    const { items } = await transport.run<Schemas["CheckBackList"]>("GET", target, { signal });
    for (const { message_id: id } of items.filter((item) => item.path === CHECK_BACK.check.path)) {
      const action = (await database.outboxState(id)) === "committed" ? "confirm" : "discard";
      await transport.run("POST", path("messages", id, action), { signal });
    }
  }

  let hasWarned = false;
  do {
    try {
      await answerDue();
    } catch (error) {
      if (signal.aborted) return;
      if (!hasCode(error, codes.noRoute)) {
        transport.logger.warn(`cannot answer check-backs; retrying: ${String(error)}`);
      } else if (!hasWarned) {
        transport.logger.warn("this hub is older than 0.4: after a crash, an outbox's messages stay held");
        hasWarned = true;
      }
    }
  } while (await sleep(CHECK_BACK.check_after_seconds * 1000, signal));
}
