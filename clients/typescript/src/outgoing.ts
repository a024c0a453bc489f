/** Inserts messages and the calls about sagas into `hub_outgoing`, where `message-hub relay` finds them. */

import type { Executor } from "./adapter.js";
import { currentAttempt } from "./attempt.js";
import { detectExecutor } from "./drivers/detect.js";
import { stringify } from "./json.js";
import { toInput } from "./message-input.js";
import type { MessageOptions } from "./message.js";
import { checkAbort, checkMessage, checkSaga, checkSignal } from "./outgoing-checks.js";
import { inherited } from "./propagation.js";
import { warnIfNoRelay } from "./relay-check.js";
import { recordSignal } from "./saga-signals.js";
import {
  toSagaInput,
  toSignalInput,
  type SagaOptions,
  type SagaSelector,
  type SignalOptions,
} from "./sagas.js";
import type { Schemas } from "./schema.js";
import { Scope } from "./scope.js";
import { traceSend } from "./tracing.js";

const INSERT =
  "INSERT INTO hub_outgoing (message, traceparent, tracestate, correlation_id) VALUES (?, ?, ?, ?)";
/** A read must not fail the application's transaction, for want of a right or with a serialization conflict. */
const RETURNING_MAY_READ = `RETURNING has_table_privilege('hub_outgoing', 'SELECT')
  AND current_setting('transaction_isolation') <> 'serializable' AS readable`;
const RELAY_CHECK_MS = 60_000;

let nextRelayCheck = 0;

/** The outbox of an open transaction: one of a `Database`, or your own with Drizzle or a plain driver. */
export function outgoing(transaction: object): Outgoing {
  const executor = Scope.of(transaction) ?? detectExecutor(transaction);
  if (!executor)
    throw new TypeError(
      "outgoing needs the `tx` or the connection of a transaction, not a database or a pool",
    );
  return new Outgoing(executor);
}

/**
 * Messages that are sent if, and only if, their transaction commits.
 *
 * With a synchronous driver, each method inserts or throws before it returns, so it works in a synchronous callback.
 */
export class Outgoing {
  /** @internal */
  constructor(private readonly executor: Executor) {}

  /** Adds a message to a service. */
  send(target: string, type: string, content: unknown, options: MessageOptions = {}): Promise<void> {
    checkMessage(target, type, content, options);
    const message = toInput(undefined, { target_service: target }, type, content, options);
    return traceSend([message], () => this.#insert(message));
  }

  /** Adds a message to a topic. */
  publish(topic: string, type: string, content: unknown, options: MessageOptions = {}): Promise<void> {
    checkMessage(topic, type, content, options);
    const message = toInput(undefined, { topic }, type, content, options);
    return traceSend([message], () => this.#insert(message));
  }

  /** Adds the start of a saga. It has no id before the commit: name it with `key`, and use `onEnd`. */
  startSaga(steps: Schemas["SagaStepInput"][], options: SagaOptions = {}): Promise<void> {
    // The relay puts the key into a header as it is, so it needs the form that `Hub.startSaga` gives it.
    const given = options.idempotencyKey ?? undefined;
    const idempotencyKey = typeof given === "string" ? encodeURI(given) : given;
    const saga = toSagaInput(steps, options);
    checkSaga(saga, { ...options, idempotencyKey });

    const row = { saga, key: options.key ?? undefined, idempotency_key: idempotencyKey };
    return traceSend([], () => this.#insert(row));
  }

  /**
   * Adds the signal that a step waits for.
   *
   * With `id` and without `reject`, it locks the step's record until the transaction ends, so a compensation
   * sees what the transaction writes. After a compensation, it throws `SagaStepCompensated` instead.
   */
  signalSaga(step: string, options: SignalOptions): Promise<void> {
    checkSignal(step, options);
    // It only says whose key this is.
    const sender = options.key ? options.sender : undefined;
    const signal = { ...toSignalInput(step, options), sender_service: sender ?? undefined };
    const row = { saga_signal: signal, ...selectorFields(options) };
    const insert = () => this.#insert(row);

    if (!row.saga_id || options.reject) return insert();
    return recordSignal(this.executor, row.saga_id, step, insert);
  }

  /** Adds the abort of a saga. If that comes too late, the end message says `completed`. */
  abortSaga(options: SagaSelector): Promise<void> {
    checkAbort(options);
    return this.#insert({ saga_abort: {}, ...selectorFields(options) });
  }

  #insert(message: object): Promise<void> {
    const { traceparent = null, tracestate = null, correlationId = null } = inherited();
    const values = [stringify(message), traceparent, tracestate, correlationId];
    if (Date.now() < nextRelayCheck)
      return Promise.resolve(this.executor.query(INSERT, values)).then(() => {});

    nextRelayCheck = Date.now() + RELAY_CHECK_MS;
    const sql = this.executor.dialect === "postgres" ? `${INSERT} ${RETURNING_MAY_READ}` : INSERT;
    return this.#checkRelay(this.executor.query(sql, values));
  }

  async #checkRelay(inserted: unknown[] | Promise<unknown[]>): Promise<void> {
    const logger = currentAttempt.getStore()?.logger ?? console;
    if (this.executor.dialect === "sqlite") {
      await Promise.all([inserted, warnIfNoRelay(this.executor, logger)]);
      return;
    }

    const [{ readable }] = (await inserted) as [{ readable: boolean }];
    try {
      if (readable) await warnIfNoRelay(this.executor, logger);
    } catch (error) {
      // An error of the server has aborted the transaction. Any other says that it is over already.
      if (error instanceof Error && "severity" in error) throw error;
    }
  }
}

function selectorFields({ key, id }: SagaSelector): { key?: string; saga_id?: string } {
  // The record of a step has the id in lower case.
  return { key: key ?? undefined, saga_id: id?.toLowerCase() };
}
