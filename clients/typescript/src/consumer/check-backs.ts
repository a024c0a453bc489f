/** Answers the check-backs of a consumer's outbox. The hub cannot call a consumer, so it fetches them. */

import { CHECK_BACK } from "../batches.js";
import type { Database } from "../database.js";
import { path } from "../paths.js";
import type { Schemas } from "../schema.js";
import { sleep } from "../timers.js";
import type { Transport } from "../transport.js";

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

  do {
    try {
      await answerDue();
    } catch (error) {
      if (signal.aborted) return;
      transport.logger.warn(`cannot answer check-backs; retrying: ${String(error)}`);
    }
  } while (await sleep(CHECK_BACK.check_after_seconds * 1000, signal));
}
