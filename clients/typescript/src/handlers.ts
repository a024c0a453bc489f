/** Finds the handler of a message and runs it, unless the message is a repeat. */

import type { Attempt } from "./attempt.js";
import type { Logger } from "./config.js";
import type { Database } from "./database.js";
import type { Inbox } from "./inbox.js";
import type { Handler, Message } from "./message.js";
import { onceDatabases } from "./once.js";
import { awaitResult, classify, encodeReply, type Outcome } from "./outcome.js";
import { recordCompensation, refuseIfCompensated } from "./saga-steps.js";
import { traceProcess } from "./tracing.js";
import { reportUnreadable } from "./unreadable.js";
import { warnOnce } from "./warnings.js";

/** The type of the messages that `message-hub services test` sends. */
const TEST_TYPE = "hub.test";
const NO_DATABASE =
  "the compensation of a step that waits is not recorded, so outgoing(tx).signalSaga cannot tell " +
  "that a signal is too late: pass new Receiver({ database })";

export class Handlers {
  onError: ((error: unknown, message: Message) => void) | undefined;
  readonly #byPattern = new Map<string, { matcher: RegExp; handler: Handler }>();
  readonly #running = new Set<string>();
  /** Where a signal may look for the record of its step. */
  readonly #databases = new Set<Database<unknown>>();

  constructor(
    private readonly inbox: Inbox,
    readonly logger: Logger,
    private readonly timeoutMs: number | undefined,
    private readonly rejectsUnreadable: boolean,
  ) {}

  get size(): number {
    return this.#byPattern.size;
  }

  add(pattern: string, handler: Handler): void {
    if (this.#byPattern.has(pattern)) throw new Error(`${pattern} has a handler already`);
    const source = pattern.replace(/[.+?^${}()|[\]\\]/g, "\\$&").replaceAll("*", ".*");
    this.#byPattern.set(pattern, { matcher: new RegExp(`^${source}$`, "s"), handler });

    const database = onceDatabases.get(handler);
    if (database) this.addDatabase(database);
  }

  addDatabase(database: Database<unknown>): void {
    this.#databases.add(database);
  }

  async run(attempt: Attempt): Promise<Outcome> {
    const { id } = attempt.message;
    if (this.#running.has(id)) return { kind: "retry", reason: "an earlier attempt is still running" };

    this.#running.add(id);
    try {
      return await this.runOrThrow(attempt);
    } catch (error) {
      this.onError?.(error, attempt.message);
      return classify(id, error, attempt.logger);
    } finally {
      this.#running.delete(id);
    }
  }

  /** Resolves to the reply as JSON. */
  runOrThrow(attempt: Attempt): Promise<string> {
    attempt.rejectsUnreadable = this.rejectsUnreadable;
    return traceProcess(attempt, () => attempt.run(() => this.#handle(attempt), this.timeoutMs));
  }

  async #handle(attempt: Attempt): Promise<string> {
    const { message } = attempt;
    const handler = this.#find(message.type);
    if (!handler) throw reportUnreadable(message, "type", `no handler for the type ${message.type}`);

    const recalled = await this.inbox.get(message.id);
    if (recalled) return recalled;

    // `once` reads and writes the step's record in the handler's own transaction.
    const saga = message.saga?.waits && !onceDatabases.has(handler) ? message.saga : undefined;
    if (saga?.phase === "action") {
      for (const database of this.#databases) await refuseIfCompensated(database, saga);
    } else if (saga) {
      if (this.#databases.size === 0) warnOnce(attempt.logger, NO_DATABASE);
      for (const database of this.#databases) await recordCompensation(database, saga, attempt.logger);
    }

    // Only now, because an action that is compensated since must be refused.
    const recalledByKey = message.idempotencyKey && (await this.inbox.get(message.idempotencyKey));
    if (recalledByKey) return recalledByKey;

    if (attempt.isAborted) throw attempt.signal.reason;
    const result = await awaitResult(handler(message));
    attempt.throwIfInterrupted();

    const reply = encodeReply(message, result);
    await this.#record(attempt, reply);
    return reply;
  }

  #find(type: string): Handler | undefined {
    const exact = this.#byPattern.get(type);
    if (exact) return exact.handler;
    if (type === TEST_TYPE) return () => undefined;
    for (const { matcher, handler } of this.#byPattern.values()) {
      if (matcher.test(type)) return handler;
    }
    return undefined;
  }

  async #record({ message, hasStepRecord }: Attempt, reply: string): Promise<void> {
    try {
      await this.inbox.set(message.id, reply);
      if (message.idempotencyKey && !hasStepRecord) await this.inbox.set(message.idempotencyKey, reply);
    } catch (error) {
      // The work is done. A failed attempt would make the hub ask for it again.
      this.logger.error(`the inbox did not record the message ${message.id}`, error);
    }
  }
}
