/** A participant of sagas: the state table of its steps. */

import type { Logger } from "./config.js";
import type { Database } from "./database.js";
import { parse } from "./json.js";
import { Reject, type Message, type SagaContext } from "./message.js";
import { awaitResult, DROPPED_REPLY, encodeReply, requireDone } from "./outcome.js";
import { asDelivered, guardReplies } from "./saga-replies.js";
import { isMissingTable } from "./tables.js";
import { warnOnce } from "./warnings.js";

type StepRow =
  | { state: "new" | "signalled" | "compensated"; reply: string | null }
  /** After a refusal, `reply` is the reason. */
  | { state: "done" | "refused"; reply: string };

/** Locks the row, even a new one. The state `new` is never committed. */
const LOCK = `INSERT INTO hub_saga_step (saga_id, step, state) VALUES (?, ?, 'new')
  ON CONFLICT (saga_id, step) DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING state, reply`;
const UPDATE = "UPDATE hub_saga_step SET state = ?, reply = ? WHERE saga_id = ? AND step = ?";

/**
 * Goes before the `reply` of a record that is `compensated` although its handler is still to run. A receiver
 * cannot see a `once` inside another function, and that `once` would otherwise skip the compensation.
 * Both SDKs read it.
 */
const STILL_TO_UNDO = "undo:";
const NO_TABLE =
  "there is no table hub_saga_step, so outgoing(tx).signalSaga cannot learn that a step " +
  "was compensated: create the SDK's tables";

/** Runs the handler, if the step's state asks for it. Resolves to the reply. */
export async function runStep<Connection, Content>(
  database: Database<Connection>,
  message: Message<Content>,
  saga: SagaContext,
  handler: (message: Message<Content>, connection: Connection) => unknown,
): Promise<unknown> {
  async function act(row: StepRow, connection: Connection): Promise<StepRow> {
    if (row.state !== "new" && row.state !== "signalled") return row;
    try {
      // The compensation gets even a reply that is too long for the hub.
      const reply = await database.transaction(
        async (savepoint) => encodeReply(message, await awaitResult(handler(message, savepoint)), Infinity),
        { within: connection },
      );
      return { state: "done", reply };
    } catch (error) {
      if (!(error instanceof Reject)) throw error;
      return { state: "refused", reply: error.message };
    }
  }

  async function compensate(row: StepRow, connection: Connection): Promise<StepRow> {
    if (row.state === "refused") return row;
    if (row.state === "new" && Object.hasOwn(saga.replies, saga.step)) {
      throw new Reject("the action is done, but has no record here: does its handler use `once`?");
    }

    const isDue = row.state === "compensated" && row.reply?.startsWith(STILL_TO_UNDO);
    const reply = isDue ? row.reply?.slice(STILL_TO_UNDO.length) || null : row.reply;
    // A signal proves an effect, such as a payment, even if the action's transaction has never committed.
    if (isDue || row.state === "done" || row.state === "signalled") {
      const undone = { ...message, saga: reply ? withOwnReply(saga, reply) : saga };
      requireDone(await awaitResult(handler(undone, connection)));
    }
    return { state: "compensated", reply };
  }

  const row = await database.transaction(async (connection) => {
    const key = [saga.id, saga.step];
    const [before] = await database.query<[StepRow]>(connection, LOCK, key);
    const after = await (saga.phase === "action" ? act(before, connection) : compensate(before, connection));
    // The compensation of a refused step is skipped, but what a signal has reported must still be undone.
    if (before.state === "signalled" && after.state === "refused") return after;

    await database.query(connection, UPDATE, [after.state, after.reply, ...key]);
    return after;
  });

  if (saga.phase === "compensation") return undefined;
  if (row.state === "done") return parse(row.reply);
  // Only now, because a refusal must be committed, too.
  throw new Reject(row.state === "refused" ? row.reply : "the step is compensated already");
}

/** The hub lacks this reply if the action's response was lost, or too long. */
function withOwnReply(saga: SagaContext, reply: string): SagaContext {
  const dropped = (saga.dropped_replies ?? []).filter((step) => step !== saga.step);
  if (reply === DROPPED_REPLY) dropped.push(saga.step);

  const replies = {
    ...asDelivered(saga.replies, dropped.concat(saga.step)),
    [saga.step]: parse(reply),
  };
  return { ...saga, replies: guardReplies(replies, dropped), dropped_replies: dropped };
}

/** Commits `compensated` before a handler without `once` runs. From then on, a signal throws. */
export async function recordCompensation(
  database: Database<unknown>,
  saga: SagaContext,
  logger: Logger,
): Promise<void> {
  async function record(connection: unknown): Promise<void> {
    const key = [saga.id, saga.step];
    const [{ state, reply }] = await database.query<[StepRow]>(connection, LOCK, key);
    if (state === "compensated" || state === "refused") return;

    const hasEffect = state !== "new" || Object.hasOwn(saga.replies, saga.step);
    const marked = hasEffect ? STILL_TO_UNDO + (reply ?? "") : null;
    await database.query(connection, UPDATE, ["compensated", marked, ...key]);
  }

  try {
    await database.transaction(record, { within: null });
  } catch (error) {
    if (!isMissingTable(error)) throw error;
    warnOnce(logger, NO_TABLE);
  }
}

/** For an action without `once`. After a restore, the hub repeats actions to find those that are undone. */
export async function refuseIfCompensated(database: Database<unknown>, saga: SagaContext): Promise<void> {
  const sql = "SELECT 1 FROM hub_saga_step WHERE saga_id = ? AND step = ? AND state = 'compensated'";
  const find = (connection: unknown): Promise<object[]> =>
    database.query<object[]>(connection, sql, [saga.id, saga.step]);

  const rows = await database.transaction(find, { within: null }).catch((error: unknown) => {
    if (!isMissingTable(error)) throw error;
    return [];
  });
  if (rows.length > 0) throw new Reject("the step is compensated already");
}
