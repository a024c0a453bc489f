/** Deletes the old records for which the hub can have no further call. */

import { setImmediate } from "node:timers/promises";

import { timestampAgo, type SqlValue } from "./adapter.js";
import type { Database } from "./database.js";
import { codes, hasCode } from "./errors.js";
import type { Hub } from "./hub.js";
import { path } from "./paths.js";
import { MAX_WAIT_DAYS } from "./sagas.js";
import type { Schemas } from "./schema.js";
import type { RecordTable } from "./tables.js";
import { DAY_MS } from "./timers.js";

type EndTest = (id: string) => boolean | Promise<boolean>;

export const RETENTION_DAYS = 40;

/** The column with the id that the hub knows. */
const KEYS = {
  hub_inbox: "message_id",
  hub_outbox: "message_id",
  hub_branch: "tx_id",
  hub_saga_step: "saga_id",
};
const BATCH_SIZE = 500;
/** The row of an end message's key names no message, so one sample is not enough. */
const SAMPLES = 10;
const CLOCK_SKEW_MS = DAY_MS;
const MESSAGE_ENDED = ["delivered", "cancelled", "expired", "discarded"];
const SAGA_ENDED = ["completed", "compensated"];

/** The SQL condition for the records that are old enough to be pruned, and its parameters. */
export function oldRecords(table: RecordTable, olderThanDays: number): { isOld: string; cutoffs: string[] } {
  const cutoff = timestampAgo(olderThanDays * DAY_MS);
  if (table === "hub_branch") return { isOld: "updated_at < ? AND state <> 'prepared'", cutoffs: [cutoff] };
  if (table !== "hub_saga_step") return { isOld: "updated_at < ?", cutoffs: [cutoff] };

  // A signal can come long after its saga has ended, and must still find that it is too late.
  return {
    isOld: "updated_at < ? AND (state NOT IN ('compensated', 'refused') OR updated_at < ?)",
    cutoffs: [cutoff, timestampAgo((olderThanDays + MAX_WAIT_DAYS) * DAY_MS)],
  };
}

/** No transaction is open while it asks the hub. */
export class Pruner {
  constructor(
    private readonly database: Database<unknown>,
    private readonly hub: Hub,
    private readonly signal?: AbortSignal,
  ) {}

  async prune(table: RecordTable, olderThanDays = RETENTION_DAYS): Promise<void> {
    const key = KEYS[table];
    const { isOld, cutoffs } = oldRecords(table, olderThanDays);
    const change = async (statement: string, ids: string[]) => {
      const sql = `${statement} WHERE ${isOld} AND ${key} IN (${ids.map(() => "?").join()})`;
      if (ids.length > 0) await this.#query(sql, [...cutoffs, ...ids]);
    };

    const nextBatch = `SELECT DISTINCT ${key} AS id FROM ${table} WHERE ${isOld} AND ${key} > ?
      ORDER BY ${key} LIMIT ${BATCH_SIZE}`;
    let hasEnded: EndTest | undefined;
    let last = "";
    for (;;) {
      const rows = await this.#query(nextBatch, [...cutoffs, last]);
      if (rows.length === 0) return;
      hasEnded ??= await this.#endTest(table);
      if (!hasEnded) return;

      const ended: string[] = [];
      const kept: string[] = [];
      for (const { id } of rows) {
        if (await hasEnded(id)) ended.push(id);
        else kept.push(id);
        last = id;
      }

      await change(`DELETE FROM ${table}`, ended);
      // So that the next rounds do not ask for them again.
      await change(`UPDATE ${table} SET updated_at = CURRENT_TIMESTAMP`, kept);
      // A synchronous driver would block the event loop until the last batch.
      await setImmediate();
    }
  }

  /** Undefined if the hub's responses would prove nothing. */
  async #endTest(table: RecordTable): Promise<EndTest | undefined> {
    if (table === "hub_branch") return (id) => this.#isTransactionForgotten(id);
    if (table === "hub_saga_step") return (id) => this.#hasSagaEnded(id);

    // The hub also responds with 404 to a token that may not see a message.
    const role = table === "hub_inbox" ? "target_service" : "sender_service";
    if (!(await this.#maySee(table, role))) return undefined;

    // Usually, the hub has no message of that age, which saves a call for each row.
    const before = new Date(Date.now() - RETENTION_DAYS * DAY_MS + CLOCK_SKEW_MS);
    const filter = new URLSearchParams({
      [role]: this.hub.service,
      created_before: before.toISOString(),
      limit: "1",
    });
    const page = await this.#get<Schemas["MessagePage"]>(`/messages?${filter.toString()}`);
    if (page.items.length === 0 && !page.next_cursor) return () => true;

    return async (id) => {
      const message = await this.#findMessage(id);
      return !message || MESSAGE_ENDED.includes(message.status);
    };
  }

  async #maySee(table: RecordTable, role: "target_service" | "sender_service"): Promise<boolean> {
    const sql = `SELECT message_id AS id FROM ${table} ORDER BY updated_at DESC LIMIT ${SAMPLES}`;
    for (const { id } of await this.#query(sql)) {
      if ((await this.#findMessage(id))?.[role] === this.hub.service) return true;
    }
    return false;
  }

  async #findMessage(id: string): Promise<Schemas["MessageView"] | undefined> {
    try {
      return await this.#get(path("messages", id));
    } catch (error) {
      if (!hasCode(error, codes.noMessage)) throw error;
      return undefined;
    }
  }

  async #isTransactionForgotten(id: string): Promise<boolean> {
    try {
      await this.#get(path("transactions", id, "outcome"));
    } catch (error) {
      if (hasCode(error, codes.transactionForgotten)) return true;
      if (!hasCode(error, codes.noTransaction)) throw error;
    }
    return false;
  }

  async #hasSagaEnded(id: string): Promise<boolean> {
    try {
      const { status } = await this.#get<Schemas["SagaView"]>(path("sagas", id));
      return SAGA_ENDED.includes(status);
    } catch (error) {
      if (!hasCode(error, codes.noSaga)) throw error;
      return "saga_open" in error.problem && error.problem.saga_open === false;
    }
  }

  #get<T>(target: string): Promise<T> {
    return this.hub.call("GET", target, undefined, { signal: this.signal });
  }

  #query(sql: string, values: SqlValue[] = []): Promise<{ id: string }[]> {
    this.signal?.throwIfAborted();
    return this.database.transaction((connection) => this.database.query(connection, sql, values));
  }
}
