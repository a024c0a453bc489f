/** Warns of a write to the hub that a rollback does not undo, and that a retry can repeat. */

import type { Logger } from "./config.js";
import { Scope } from "./scope.js";
import { warnOnce } from "./warnings.js";

const PASS_KEY = "pass an `idempotencyKey`";
const SEND = { effect: "a message is sent", cure: `use outgoing(tx).send or .publish, or ${PASS_KEY}` };
const WRITES = new Map([
  ["/messages", SEND],
  ["/messages/batch", SEND],
  ["/sagas", { effect: "a saga is started", cure: `use outgoing(tx).startSaga, or ${PASS_KEY}` }],
  ["/sagas/signal", { effect: "a saga is signalled", cure: `use outgoing(tx).signalSaga, or ${PASS_KEY}` }],
  ["/sagas/abort", { effect: "a saga is aborted", cure: `use outgoing(tx).abortSaga, or ${PASS_KEY}` }],
  ["/transactions", { effect: "a distributed transaction is started", cure: PASS_KEY }],
]);

/** For a POST whose caller has passed no idempotency key. */
export function warnIfInTransaction(target: string, body: unknown, logger: Logger): void {
  if (!Scope.isAnyOpenAroundCaller()) return;

  const [route = "", query] = target.split("?");
  const write = WRITES.get(route);
  if (!write) return;

  const parameters = new URLSearchParams(query);
  const deliversNothing = parameters.get("hold") === "true" || parameters.get("dry_run") === "true";
  if (deliversNothing || (write === SEND && hasOwnKeys(body))) return;

  warnOnce(
    logger,
    `${write.effect} inside a database transaction, without a key. A rollback does not undo that, and a retry can repeat it: ${write.cure}`,
  );
}

function hasOwnKeys(body: unknown): boolean {
  const { messages, idempotency_key: key } = (body ?? {}) as Record<string, unknown>;
  return Array.isArray(messages) ? messages.every(hasOwnKeys) : Boolean(key);
}
