/** Reads the saga that a test names. */

import type { Hub } from "../hub.js";
import { path } from "../paths.js";
import { listSagas, requireSelector, type SagaSelector } from "../sagas.js";
import type { Schemas } from "../schema.js";

export interface SagaSearch extends SagaSelector {
  /** The service that has started the saga of `key`; default: any. */
  sender?: string;
}

/** Undefined if no saga has the key. */
export async function findSaga(
  hub: Hub,
  { key, id, sender }: SagaSearch,
): Promise<Schemas["SagaView"] | undefined> {
  requireSelector({ key, id });
  if (id) return hub.call("GET", path("sagas", id));

  const sagas = await listSagas(hub, { key: key ?? "", ...(sender && { sender_service: sender }) });
  if (new Set(sagas.map((saga) => saga.sender_service)).size > 1)
    throw new Error(`several services have a saga with the key ${key}: pass \`sender\``);
  return sagas[0] && hub.call("GET", path("sagas", sagas[0].id));
}
