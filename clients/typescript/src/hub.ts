/** The client. */

import { Outbox, Transaction } from "./batches.js";
import { inRange, refuseUnknown, type ClientOptions, type Logger } from "./config.js";
import { Consumer, type ConsumeOptions } from "./consumer.js";
import { runSend } from "./handler-sends.js";
import { startHeartbeats } from "./heartbeats.js";
import { toInput, type Recipient } from "./message-input.js";
import type { MessageOptions } from "./message.js";
import { path } from "./paths.js";
import { withTenant } from "./propagation.js";
import type { Receiver } from "./receiver.js";
import { awaitReply } from "./replies.js";
import {
  awaitSaga,
  listSagas,
  toSagaCall,
  toSagaInput,
  toSignalInput,
  type SagaOptions,
  type SagaSelector,
  type SignalOptions,
} from "./sagas.js";
import type { Schemas } from "./schema.js";
import { Scope } from "./scope.js";
import { DAY_MS } from "./timers.js";
import { recordMessageId, traceSend } from "./tracing.js";
import { Transport, type Call } from "./transport.js";
import { requireSchema, type StandardSchema } from "./validation.js";

export interface CallOptions {
  /**
   * Makes a repeat of the call take effect once, even from another process. Default: a new key. In a handler,
   * `send`, `publish`, `sendBatch` and `startSaga` derive one, so that its retry doubles no equal call.
   */
  idempotencyKey?: string;
  /** Stops the wait for the hub. The error says whether the call may have taken effect. */
  signal?: AbortSignal;
}

export interface RequestOptions<Reply> extends MessageOptions, CallOptions {
  /** Default: 30,000. */
  timeoutMs?: number;
  /** Checks the reply, and gives it its type. */
  reply?: StandardSchema<Reply>;
}

/** A message with the fields of the REST API. */
export type BatchMessage = Omit<Schemas["MessageInput"], "sender_service">;

/** The settings of a service, as the REST API and a manifest name them. */
export type Registration = Omit<Schemas["RegistrationInput"], "name">;

type SendCall = Call & { body: Schemas["MessageInput"] };

/** A client that acts as one service. Each call fails over between the nodes, and retries until its timeout. */
export class Hub {
  readonly service: string;
  readonly #transport: Transport;
  #heartbeats: AbortController | undefined;
  #senderCheck: Promise<void> | undefined;

  constructor({ service, ...options }: ClientOptions) {
    if (!service) throw new TypeError('name your service: new Hub({ service: "shop" })');
    this.service = service;
    this.#transport = new Transport(options);
  }

  /** Sends a message to a service. Resolves to its id once it is durable. */
  async send(
    target: string,
    type: string,
    content: unknown,
    options: MessageOptions & CallOptions = {},
  ): Promise<string> {
    const call = this.#sendCall({ target_service: target }, type, content, options);
    return this.#send(call);
  }

  /** Sends a message to each subscriber of a topic. Resolves to its id once it is durable. */
  async publish(
    topic: string,
    type: string,
    content: unknown,
    options: MessageOptions & CallOptions = {},
  ): Promise<string> {
    const call = this.#sendCall({ topic }, type, content, options);
    return this.#send(call);
  }

  /** Sends up to 1,000 messages, of which the hub accepts all or none. Resolves to their ids. */
  async sendBatch(messages: Iterable<BatchMessage>, options: CallOptions = {}): Promise<string[]> {
    const inputs = Array.from(messages, (message) =>
      withTenant({ sender_service: this.service, ...message }),
    );
    if (inputs.length === 0) return [];

    const { results } = await traceSend(inputs, () =>
      this.#post<{ results: Schemas["AcceptedView"][] }>(
        "/messages/batch?atomic=true",
        { messages: inputs },
        options,
      ),
    );
    return results.map(({ id }) => id);
  }

  /** Sends a message, and resolves to what its handler returns. Throws `ReplyError` without such a reply. */
  async request<Reply = unknown>(
    target: string,
    type: string,
    content: unknown,
    { timeoutMs = 30_000, reply, ...options }: RequestOptions<Reply> = {},
  ): Promise<Reply> {
    inRange("timeoutMs", timeoutMs, 1, DAY_MS);
    if (reply) requireSchema(reply);

    const call = this.#sendCall({ target_service: target }, type, content, options);
    return (await traceSend([call.body], () => awaitReply(this.#transport, call, timeoutMs, reply))) as Reply;
  }

  /** Registers this service. With `url` and a health check of the kind `ttl`, heartbeats run until `close`. */
  async register(registration: Registration): Promise<Schemas["RegisteredView"]> {
    const register = () =>
      this.call<Schemas["RegisteredView"]>("POST", "/services/register", {
        ...registration,
        name: this.service,
      });
    const registered = await register();
    this.#warnAboutSettings(registered);
    if (registration.url && registered.service.health_check.kind === "ttl") {
      this.close();
      this.#heartbeats = startHeartbeats(this.#transport, registered.service, registration.url, register);
    }
    return registered;
  }

  /**
   * Changes only the given settings of a service. `null` gives a setting back.
   *
   * With the scope `cluster:admin`, they override those of manifests and registrations.
   */
  async updateService(
    name: string,
    settings: Schemas["ServiceSettingsInput"],
  ): Promise<Schemas["RegisteredView"]> {
    const updated = await this.call<Schemas["RegisteredView"]>("PATCH", path("services", name), settings);
    this.#warnAboutSettings(updated);
    return updated;
  }

  /** Creates a topic, unless it exists. */
  async createTopic(topic: string): Promise<void> {
    await this.call("PUT", path("topics", topic));
  }

  /**
   * Subscribes this service to a topic, or replaces its own filters. Those of a manifest stand.
   *
   * With `since`, it also gets the stored publications from that time on that it has not had.
   */
  async subscribe(
    topic: string,
    filters: Omit<Schemas["SubscriptionInput"], "since" | "dry_run"> & { since?: Date | string } = {},
  ): Promise<void> {
    const target = path("topics", topic, "subscriptions", this.service);
    const view = await this.call<Schemas["SubscriptionView"]>("PUT", target, filters);
    this.#logWarnings(`subscription to ${topic}`, view);
  }

  /** Pulls this service's messages and runs their handlers. Resolves after the shutdown. */
  async consume(receiver: Receiver, options: ConsumeOptions = {}): Promise<void> {
    if (receiver.database) this.#senderCheck ??= Promise.resolve();
    await new Consumer(this.#transport, this.service, receiver, options).run();
  }

  /**
   * An outbox for a transaction that `work` commits itself. `Database.outbox` does that for you.
   *
   * It looks for the commit in each `Database` of this process. Without any, the return of `work` is your
   * statement that you have committed, and confirms the messages: catch a failed commit outside of `work`.
   */
  async outbox<T>(work: (outbox: Outbox) => Promise<T>): Promise<T> {
    const outbox = await this.openOutbox();
    // After an error, the commit may still have happened. Only the check-back can tell.
    const result = await work(outbox);
    outbox.requireHeld();
    await Scope.afterEnclosing(() => outbox.confirmIfCommitted());
    return result;
  }

  /** @internal */
  async openOutbox(): Promise<Outbox> {
    const outbox = new Outbox(this.service, this.#transport);
    await (this.#senderCheck ??= outbox.checkSender());
    return outbox;
  }

  /** Commits at all participants that `build` enlists, or throws `RolledBackError`. */
  async transaction(
    build: (transaction: Transaction) => void | Promise<void>,
    { metadata, idempotencyKey, signal, ...rest }: CallOptions & { metadata?: object } = {},
  ): Promise<Schemas["DecidedView"]> {
    refuseUnknown(rest);
    const transaction = new Transaction(this.service);
    await build(transaction);
    // The hub collects votes for up to ten seconds.
    const call = { body: { ...transaction.close(), metadata }, idempotencyKey, signal, waitMs: 10_000 };
    return traceSend([], () => this.#transport.run("POST", "/transactions?mode=one_shot", call));
  }

  /** Starts a saga. Resolves to its id once it is durable; the hub runs it from there. */
  async startSaga(
    steps: Schemas["SagaStepInput"][],
    { key, timeoutSeconds, onEnd, tenant, ...options }: SagaOptions & CallOptions = {},
  ): Promise<string> {
    const input = toSagaInput(steps, { timeoutSeconds, onEnd, tenant });
    const body = { sender_service: this.service, key: key ?? undefined, ...input };
    const saga = await traceSend([], () => this.#post<Schemas["SagaView"]>("/sagas", body, options));
    return saga.id;
  }

  /**
   * Gives a step the signal that it waits for, or will wait for. Resolves to the saga once that is durable.
   *
   * The error's `code` is HUB-1705 if the signal is late, and HUB-1706 if the step has another one.
   */
  async signalSaga(
    step: string,
    { key, id, value, reject, sender, ...options }: SignalOptions & CallOptions,
  ): Promise<Schemas["SagaView"]> {
    const input = toSignalInput(step, { value, reject });
    const [target, body] = toSagaCall("signal", sender ?? this.service, { key, id }, input);
    return this.call("POST", target, body, options);
  }

  /** Makes a saga compensate. The error's `code` is HUB-1702 if it is too late for that. */
  async abortSaga({ key, id, ...options }: SagaSelector & CallOptions): Promise<Schemas["SagaView"]> {
    const [target, body] = toSagaCall("abort", this.service, { key, id });
    return this.call("POST", target, body, options);
  }

  /** Resolves to the open and ended sagas with this key, newest first. Default `sender`: this service. */
  async findSagas(
    key: string,
    { sender = this.service, signal, ...rest }: { sender?: string; signal?: AbortSignal } = {},
  ): Promise<Schemas["SagaItem"][]> {
    refuseUnknown(rest);
    return listSagas(this, { key, sender_service: sender }, signal);
  }

  /** Resolves to a saga once it has ended or is stuck, or else after the timeout. Check its status. */
  async waitForSaga(
    id: string,
    { timeoutMs = 30_000, signal, ...rest }: { timeoutMs?: number; signal?: AbortSignal } = {},
  ): Promise<Schemas["SagaView"]> {
    refuseUnknown(rest);
    return awaitSaga(this.#transport, id, inRange("timeoutMs", timeoutMs, 1, DAY_MS), signal);
  }

  /** Creates or replaces a schedule of this service. */
  async setSchedule(name: string, schedule: Schemas["ScheduleInput"]): Promise<Schemas["ScheduleView"]> {
    const message = { sender_service: this.service, ...schedule.message };
    const view = await this.call<Schemas["ScheduleView"]>("PUT", path("schedules", name), {
      ...schedule,
      message,
    });
    this.#logWarnings(`schedule ${name}`, view);
    return view;
  }

  /** Makes any call below `/api/v1`. `Schemas` describes the bodies. */
  async call<T = unknown>(
    method: string,
    target: string,
    body?: unknown,
    { idempotencyKey, signal, ...rest }: CallOptions = {},
  ): Promise<T> {
    refuseUnknown(rest);
    return this.#transport.run(method.toUpperCase(), target, { body, idempotencyKey, signal });
  }

  /** Stops the heartbeats. */
  close(): void {
    this.#heartbeats?.abort();
  }

  /** @internal */
  redirect(url: string, token: string): () => void {
    return this.#transport.redirect(url, token);
  }

  /** @internal */
  get logger(): Logger {
    return this.#transport.logger;
  }

  #warnAboutSettings(registered: Schemas["RegisteredView"]): void {
    this.#logWarnings(`service ${registered.service.name}`, registered);
  }

  /** Logs what the hub says about a change, such as a value that a manifest overrides. */
  #logWarnings(subject: string, { warnings = [] }: { warnings?: string[] }): void {
    for (const warning of warnings) this.logger.warn(`${subject}: ${warning}`);
  }

  #post<T extends object>(
    target: string,
    body: object,
    { idempotencyKey, signal, ...rest }: CallOptions,
  ): Promise<T> {
    refuseUnknown(rest);
    return runSend<T>(this.#transport, target, { body, idempotencyKey, signal });
  }

  #send({ body, idempotencyKey, signal }: SendCall): Promise<string> {
    const call = { body, idempotencyKey, signal, merges: true };
    return traceSend([body], async () => {
      const { id } = await runSend<Schemas["AcceptedView"]>(this.#transport, "/messages", call);
      recordMessageId(id);
      return id;
    });
  }

  #sendCall(
    recipient: Recipient,
    type: string,
    content: unknown,
    { idempotencyKey, signal, ...options }: MessageOptions & CallOptions,
  ): SendCall {
    return { body: toInput(this.service, recipient, type, content, options), idempotencyKey, signal };
  }
}
