/** Finds the sagas that will still send a message without a signal. */

import { codes, hasCode } from "../errors.js";
import type { Hub } from "../hub.js";
import { path } from "../paths.js";
import { listSagas, SAGA_ACTIVE } from "../sagas.js";
import type { Schemas } from "../schema.js";

export class OpenSagas {
  readonly #finished = new Set<string>();

  async read(hub: Hub): Promise<string[]> {
    const open = [];
    for (const status of SAGA_ACTIVE) open.push(...(await list(hub, status)));
    if (open.length > 0) return open;

    for (const id of await list(hub, "ended")) {
      if (this.#finished.has(id)) continue;
      if (await lacksEndMessage(hub, id)) open.push(id);
      else this.#finished.add(id);
    }
    return open;
  }
}

async function list(hub: Hub, status: string): Promise<string[]> {
  const sagas = await listSagas(hub, { status, limit: "1000" });
  return sagas.filter((saga) => !saga.waiting_until).map(({ id }) => id);
}

/** The hub stores the message of `onEnd` a moment after its saga has ended. */
async function lacksEndMessage(hub: Hub, id: string): Promise<boolean> {
  const saga = await hub.call<Schemas["SagaView"]>("GET", path("sagas", id));
  if (!saga.end_message_id || saga.erased_at) return false;

  try {
    await hub.call("GET", path("messages", saga.end_message_id));
    return false;
  } catch (error) {
    if (hasCode(error, codes.noMessage)) return true;
    throw error;
  }
}
