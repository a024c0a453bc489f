/** Answers the calls that the hub makes to a service. */

import { WebhookVerificationError } from "standardwebhooks";

import { refuseUnknown, type Logger } from "./config.js";
import type { Database } from "./database.js";
import { Handlers } from "./handlers.js";
import {
  errorResponse,
  fetchHandler,
  middleware,
  type FetchHandler,
  type HeaderValues,
  type Middleware,
} from "./http.js";
import { MemoryInbox, type Inbox } from "./inbox.js";
import { failureReason, NO_REPLY, Reject, Retry, type Handler } from "./message.js";
import type { Participant } from "./participant.js";
import { Verifier, type HubCall } from "./webhooks.js";

export interface ReceiverOptions {
  /** Verifies the hub's calls; give several during a rotation. `consume` needs none. */
  secret?: string | string[];
  /** Drops repeats; default: a `MemoryInbox`. */
  inbox?: Inbox;
  /** Answers check-backs about an outbox. */
  database?: Database<unknown>;
  /** Answers the calls of transactions. */
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- `unknown` would spread to an inline participant.
  participant?: Participant<unknown, any>;
  /** Default: `console`. */
  logger?: Logger;
}

/** The handlers of a service. Serve them with `fetchHandler` or `express`, or pass them to `Hub.consume`. */
export class Receiver {
  /** @internal */
  readonly handlers: Handlers;
  readonly #secrets: string[];
  readonly #database: ReceiverOptions["database"];
  readonly #participant: ReceiverOptions["participant"];
  readonly #logger: Logger;

  constructor({
    secret = [],
    inbox = new MemoryInbox(),
    database,
    participant,
    logger = console,
    ...rest
  }: ReceiverOptions = {}) {
    refuseUnknown(rest);
    if (database instanceof Promise) throw new TypeError("database is a promise: await it");
    this.handlers = new Handlers(inbox, logger);
    this.#secrets = [secret].flat();
    this.#database = database;
    this.#participant = participant;
    this.#logger = logger;
  }

  /** Registers the handler of a type, in which `*` stands for any characters. Nothing checks `Content` at run time. */
  on<Content = unknown>(type: string, handler: Handler<Content>): this {
    this.handlers.add(type, handler as Handler);
    return this;
  }

  /** A function from `Request` to `Response`, for Next.js or Hono. It answers at any path. */
  fetchHandler(): FetchHandler {
    return fetchHandler(this.#handle.bind(this, new Verifier(this.#secrets)));
  }

  /** Middleware for Express, and a listener for `node:http`. It answers at any path. */
  express(): Middleware {
    return middleware(this.#handle.bind(this, new Verifier(this.#secrets)));
  }

  async #handle(verifier: Verifier, headers: HeaderValues, body: Buffer): Promise<Response> {
    try {
      return await this.#answer(verifier.read(headers, body));
    } catch (error) {
      if (error instanceof WebhookVerificationError) {
        this.#logger.warn(`refused a call (${error.message}): is \`secret\` the service's signing secret?`);
        return errorResponse(401, error.message);
      }
      if (error instanceof Reject) return errorResponse(422, error.message);
      if (error instanceof Retry) {
        // Unlike a 5xx, neither status counts against the circuit breaker.
        if (!error.afterSeconds) return errorResponse(409, error.message);
        return errorResponse(429, error.message, { "retry-after": String(Math.ceil(error.afterSeconds)) });
      }
      this.#logger.error(`the call ${headers["webhook-id"]} failed`, error);
      return errorResponse(500, failureReason(error));
    }
  }

  async #answer(call: HubCall): Promise<Response> {
    switch (call.kind) {
      case "message": {
        const reply = await this.handlers.run(call.message);
        if (reply === NO_REPLY) return new Response(null, { status: 204 });
        return new Response(reply, { headers: { "content-type": "application/json" } });
      }
      case "checkBack":
        if (!this.#database) throw new Error("a check-back needs new Receiver({ database })");
        return Response.json({ state: await this.#database.outboxState(call.messageId) });
      case "branch":
        if (!this.#participant) throw new Error("a transaction needs new Receiver({ participant })");
        return this.#participant.answer(call.call).catch((error: unknown) => {
          // Not as for a message: a 409 would tell the hub that the branch has done the opposite.
          this.#logger.error(
            `${call.call.phase} of ${call.call.branch.transactionId} failed, and will be retried`,
            error,
          );
          return errorResponse(500, failureReason(error));
        });
    }
  }
}
