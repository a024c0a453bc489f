/** Handles a message in one transaction with its row in `hub_inbox`. */

import type { Database } from "./database.js";
import { parse } from "./json.js";
import { Reject, type Message } from "./message.js";
import { awaitResult, encodeReply } from "./outcome.js";

const COMMITTED_EARLY =
  "an earlier attempt committed by itself, and did not finish: check its work, and delete its row in hub_inbox before a replay";

/** The database of each handler that `once` has returned. */
export const onceDatabases = new WeakMap<object, Database<unknown>>();

/**
 * Runs the handler, unless the message is a repeat. Resolves to the reply.
 *
 * The end message of a saga has two rows: one for its id, and one for its key.
 */
export function runOnce<Connection, Content>(
  database: Database<Connection>,
  message: Message<Content>,
  handler: (message: Message<Content>, connection: Connection) => unknown,
): Promise<unknown> {
  return database.transaction(async (connection): Promise<unknown> => {
    const newRows = [];
    let reply: string | null = null;
    for (const name of message.idempotencyKey ? [message.id, message.idempotencyKey] : [message.id]) {
      // The update locks the row against a concurrent repeat.
      [{ reply }] = await database.query<[{ reply: string | null }]>(
        connection,
        `INSERT INTO hub_inbox (message_id) VALUES (?)
         ON CONFLICT (message_id) DO UPDATE SET reply = coalesce(hub_inbox.reply, '') RETURNING reply`,
        [name],
      );
      if (reply === "") throw new Reject(COMMITTED_EARLY);
      if (reply !== null) break;
      newRows.push(name);
    }

    reply ??= encodeReply(message, await awaitResult(handler(message, connection)));
    for (const name of newRows)
      await database.query(connection, "UPDATE hub_inbox SET reply = ? WHERE message_id = ?", [reply, name]);
    return parse(reply);
  });
}
