/** A participant of sagas: the state table of its steps. */

import type { Database } from "./database.js";
import { Reject, type Message, type SagaContext } from "./message.js";
import { awaitResult, encodeReply, requireDone } from "./outcome.js";

type StepRow =
  | { state: "new" | "compensated"; reply: string | null }
  /** After a refusal, `reply` is the reason. */
  | { state: "done" | "refused"; reply: string };

/** Runs the handler, if the step's state asks for it. Resolves to the reply. */
export async function runStep<Connection, Content>(
  database: Database<Connection>,
  message: Message<Content>,
  saga: SagaContext,
  handler: (message: Message<Content>, connection: Connection) => unknown,
): Promise<unknown> {
  async function act(row: StepRow, connection: Connection): Promise<StepRow> {
    if (row.state !== "new") return row;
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
    if (row.state === "done") {
      // The hub lacks this reply if the action's response was lost.
      const replies = { ...saga.replies, [saga.step]: JSON.parse(row.reply) as unknown };
      requireDone(await awaitResult(handler({ ...message, saga: { ...saga, replies } }, connection)));
    }
    return { ...row, state: "compensated" };
  }

  const row = await database.transaction(async (connection) => {
    const key = [saga.id, saga.step];
    // Locks the row, even a new one. The state `new` is never committed.
    const [before] = await database.query<[StepRow]>(
      connection,
      `INSERT INTO hub_saga_step (saga_id, step, state) VALUES (?, ?, 'new')
       ON CONFLICT (saga_id, step) DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING state, reply`,
      key,
    );
    const after = await (saga.phase === "action" ? act(before, connection) : compensate(before, connection));
    const update = "UPDATE hub_saga_step SET state = ?, reply = ? WHERE saga_id = ? AND step = ?";
    await database.query(connection, update, [after.state, after.reply, ...key]);
    return after;
  });

  if (saga.phase === "compensation") return undefined;
  if (row.state === "done") return JSON.parse(row.reply);
  // Only now, because a refusal must be committed, too.
  throw new Reject(row.state === "refused" ? row.reply : "the step is compensated already");
}
