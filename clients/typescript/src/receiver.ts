/** Answers the calls that the hub makes to a service. */

import { WebhookVerificationError } from "standardwebhooks";

import { Attempt } from "./attempt.js";
import { inRange, refuseUnknown, type Logger } from "./config.js";
import { Database } from "./database.js";
import { requireHandler } from "./handler-checks.js";
import { Handlers } from "./handlers.js";
import {
  errorAnswer,
  fastifyPlugin,
  fetchHandler,
  jsonAnswer,
  middleware,
  stateAnswer,
  type Answer,
  type FastifyPlugin,
  type FetchHandler,
  type HeaderValues,
  type Middleware,
} from "./http.js";
import { MemoryInbox, type Inbox } from "./inbox.js";
import type { Handler } from "./message.js";
import { DROPPED_REPLY, failureReason, NO_REPLY, type Outcome } from "./outcome.js";
import type { Participant } from "./participant.js";
import { DAY_MS } from "./timers.js";
import { unreadableHeaders } from "./unreadable.js";
import { withSchema, type StandardSchema } from "./validation.js";
import { Verifier, type HubCall } from "./webhooks.js";

const ON_USAGE = "receiver.on(type, async (message) => …), or receiver.on(type, schema, handler)";

export interface ReceiverOptions {
  /** Verifies the hub's calls; give several during a rotation. `consume` needs none. */
  secret?: string | string[];
  /** Drops repeats; default: a `MemoryInbox`. */
  inbox?: Inbox;
  /** Answers check-backs about an outbox, and records the compensations of saga steps that wait. */
  database?: Database<unknown>;
  /** Answers the calls of transactions. */
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- `unknown` would spread to an inline participant.
  participant?: Participant<unknown, any>;
  /** After this time, a handler has failed, and its message is retried. Default: no limit. */
  handlerTimeoutMs?: number;
  /** Rejects a message at once if it has no handler or does not fit the schema, even in a saga. Default: false. */
  rejectUnreadable?: boolean;
  /** Default: `console`. */
  logger?: Logger;
}

/** The handlers of a service. Serve them over HTTP, or pass them to `Hub.consume`. */
export class Receiver {
  /** @internal */
  readonly handlers: Handlers;
  /** @internal */
  readonly database: ReceiverOptions["database"];
  readonly #secrets: string[];
  readonly #participant: ReceiverOptions["participant"];
  readonly #logger: Logger;

  constructor({
    secret = [],
    inbox = new MemoryInbox(),
    database,
    participant,
    handlerTimeoutMs,
    rejectUnreadable = false,
    logger = console,
    ...rest
  }: ReceiverOptions = {}) {
    refuseUnknown(rest);
    if (database instanceof Promise) throw new TypeError("database is a promise: await it");
    if (handlerTimeoutMs !== undefined) inRange("handlerTimeoutMs", handlerTimeoutMs, 1, 7 * DAY_MS);
    if (typeof inbox?.get !== "function")
      throw new TypeError("inbox needs the methods get and set. For a database, use database.once");

    // Messages are handled all the same, so these are only warnings.
    const isDatabase = typeof database?.outboxState === "function";
    if (database && !isDatabase)
      logger.warn("`database` cannot answer check-backs: pass a Database of the SDK, not your ORM or pool");
    if (participant && typeof participant.answer !== "function")
      logger.warn("`participant` cannot answer transactions: pass new Participant(database, steps)");

    this.handlers = new Handlers(inbox, logger, handlerTimeoutMs, rejectUnreadable);
    if (isDatabase) this.handlers.addDatabase(database);
    this.#secrets = [secret].flat();
    this.database = database;
    this.#participant = participant;
    this.#logger = logger;
  }

  /** Registers the handler of a type, in which `*` stands for any characters. Nothing checks `Content` at run time. */
  on<Content = unknown>(type: string, handler: Handler<Content>): this;
  /** The handler gets the output of the schema. A content that does not fit is rejected, or retried in a saga. */
  on<Content>(type: string, schema: StandardSchema<Content>, handler: Handler<Content>): this;
  on(type: string, ...args: [Handler] | [StandardSchema, Handler]): this {
    if (typeof type !== "string" || args.length > 2) throw new TypeError(`write ${ON_USAGE}`);

    const handler = args.length === 1 ? args[0] : args[1];
    requireHandler(handler, ON_USAGE);
    if ((handler as unknown) === Database.prototype.once)
      throw new TypeError("once needs the handler: write database.once(async (message, tx) => …)");
    // Only a warning, because the parameter may be optional.
    if (handler.length > 1)
      this.#logger.warn(
        `the handler of ${type} takes a second argument, but gets only the message: for a transaction, wrap it in database.once`,
      );

    this.handlers.add(type, args.length === 1 ? args[0] : withSchema(...args));
    return this;
  }

  /** A plugin: `app.register(receiver.fastify(), { prefix: "/hub" })`. */
  fastify(): FastifyPlugin {
    return fastifyPlugin(this.#handle.bind(this, new Verifier(this.#secrets)));
  }

  /** A function from `Request` to `Response`, for Next.js or Hono. It answers at any path. */
  fetchHandler(): FetchHandler {
    return fetchHandler(this.#handle.bind(this, new Verifier(this.#secrets)));
  }

  /** Middleware for Express, and a listener for `node:http`. It answers at any path. */
  express(): Middleware {
    return middleware(this.#handle.bind(this, new Verifier(this.#secrets)));
  }

  async #handle(verifier: Verifier, headers: HeaderValues, body: Buffer): Promise<Answer> {
    try {
      return await this.#answer(verifier.read(headers, body));
    } catch (error) {
      if (error instanceof WebhookVerificationError) {
        this.#logger.warn(`refused a call (${error.message}): is \`secret\` the service's signing secret?`);
        return errorAnswer(401, error.message);
      }
      this.#logger.error(`the call ${headers["webhook-id"]} failed`, error);
      return errorAnswer(500, failureReason(error));
    }
  }

  async #answer(call: HubCall): Promise<Answer> {
    switch (call.kind) {
      case "message":
        return toAnswer(await this.handlers.run(new Attempt(call.envelope, this.#logger)));
      case "checkBack":
        if (!this.database) throw new Error("a check-back needs new Receiver({ database })");
        return stateAnswer(await this.database.outboxState(call.messageId));
      case "branch":
        if (!this.#participant) throw new Error("a transaction needs new Receiver({ participant })");
        return this.#participant.answer(call.call).catch((error: unknown) => {
          // Not as for a message: a 409 would tell the hub that the branch has done the opposite.
          this.#logger.error(
            `${call.call.phase} of ${call.call.branch.transactionId} failed, and will be retried`,
            error,
          );
          return errorAnswer(500, failureReason(error));
        });
    }
  }
}

function toAnswer(outcome: Outcome): Answer {
  if (outcome === NO_REPLY) return { status: 204 };
  // For a body that is not UTF-8, the hub tells a waiting caller that the reply is missing.
  if (outcome === DROPPED_REPLY) return { status: 200, body: Uint8Array.of(0xff) };
  if (typeof outcome === "string") return jsonAnswer(outcome);

  const { kind, reason, delaySeconds, onlyThis, snooze, unreadable } = outcome;
  if (snooze) return errorAnswer(423, reason, { "hub-snooze": String(delaySeconds) });
  if (delaySeconds) return errorAnswer(onlyThis ? 423 : 429, reason, { "retry-after": String(delaySeconds) });
  // Unlike a 5xx, none of 409, 423 and 429 counts against the circuit breaker.
  return errorAnswer({ rejected: 422, retry: 409, error: 500 }[kind], reason, unreadableHeaders(unreadable));
}
