/** Decides between the signal of a step and its compensation, by the step's record in `hub_saga_step`. */

import type { Executor } from "./adapter.js";
import { isMissingTable } from "./tables.js";

/** The upsert also waits for a compensation whose record is not committed yet. */
const LOCK = `INSERT INTO hub_saga_step (saga_id, step, state) VALUES (?, ?, 'signalled')
  ON CONFLICT (saga_id, step) DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING state`;
const FIND_TABLE = "SELECT 1 WHERE to_regclass('hub_saga_step') IS NOT NULL";

/** The step was compensated or refused before its signal, so undo what the signal reports yourself. */
export class SagaStepCompensated extends Error {
  override name = "SagaStepCompensated";

  constructor(
    readonly sagaId: string,
    readonly step: string,
  ) {
    super(`the step ${step} of the saga ${sagaId} is compensated or refused already`);
  }
}

/** Locks the record, and calls `send` unless it is too late. With a synchronous driver, it is synchronous. */
export function recordSignal(
  executor: Executor,
  sagaId: string,
  step: string,
  send: () => Promise<void>,
): Promise<void> {
  function sendIfInTime(rows: unknown[]): Promise<void> {
    const [record] = rows as { state: string }[];
    if (record?.state === "compensated" || record?.state === "refused")
      throw new SagaStepCompensated(sagaId, step);
    return send();
  }

  const lock = executor.dialect === "postgres" ? lockInPostgres : lockInSQLite;
  const rows = lock(executor, [sagaId, step]);
  return Array.isArray(rows) ? sendIfInTime(rows) : rows.then(sendIfInTime);
}

/** An application that only sends may lack the table, and a failed statement would abort its transaction. */
async function lockInPostgres(executor: Executor, key: string[]): Promise<unknown[]> {
  const tables = await executor.query(FIND_TABLE);
  return tables.length > 0 ? executor.query(LOCK, key) : [];
}

/** It does not look for the table first: a transaction that has read no longer waits for the write lock. */
function lockInSQLite(executor: Executor, key: string[]): unknown[] | Promise<unknown[]> {
  try {
    const rows = executor.query(LOCK, key);
    return Array.isArray(rows) ? rows : rows.catch(ignoreMissingTable);
  } catch (error) {
    return ignoreMissingTable(error);
  }
}

function ignoreMissingTable(error: unknown): unknown[] {
  if (isMissingTable(error)) return [];
  throw error;
}
