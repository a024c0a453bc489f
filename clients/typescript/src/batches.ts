/** Messages that a callback collects, to send them with a local or a distributed transaction. */

import { mayConfirm } from "./commits.js";
import { codes, hasCode, NotAcceptedError } from "./errors.js";
import { parse, stringify } from "./json.js";
import { newKey } from "./keys.js";
import { toInput } from "./message-input.js";
import type { MessageOptions } from "./message.js";
import { path } from "./paths.js";
import type { Schemas } from "./schema.js";
import { traceSend } from "./tracing.js";
import type { Transport } from "./transport.js";
import { warnOnce } from "./warnings.js";

/** Only the local commit lies between the hold and the confirmation, so the hub can ask soon. */
export const CHECK_BACK = { check: { path: "/outbox/check" }, check_after_seconds: 10 };

abstract class Batch {
  protected readonly messages: Schemas["MessageInput"][] = [];
  protected isClosed = false;

  constructor(protected readonly sender: string) {}

  /** Adds a message to a service. */
  send(target: string, type: string, content: unknown, options: MessageOptions = {}): void {
    this.add(this.messages, toInput(this.sender, { target_service: target }, type, content, options));
  }

  /** Adds a message to a topic. */
  publish(topic: string, type: string, content: unknown, options: MessageOptions = {}): void {
    this.add(this.messages, toInput(this.sender, { topic }, type, content, options));
  }

  protected add(items: object[], item: object): void {
    this.requireOpen();
    // A copy, because the caller may change its objects afterwards.
    items.push(parse(stringify(item)) as object);
  }

  protected requireOpen(): void {
    if (this.isClosed) throw new Error("too late: this batch has gone to the hub");
  }
}

/** The participants and messages of a distributed transaction. */
export class Transaction extends Batch {
  readonly #participants: object[] = [];

  /** Adds a participant, which gets `metadata` as `ownMetadata`. A service that takes part twice needs `branch` names. */
  enlist(service: string, metadata?: object, { branch }: { branch?: string } = {}): void {
    this.add(this.#participants, { service, id: branch, metadata });
  }

  /** @internal */
  close(): object {
    this.isClosed = true;
    return { participants: this.#participants, messages: this.messages };
  }
}

/** Messages that are delivered if, and only if, a local transaction commits. */
export class Outbox extends Batch {
  #ids: string[] = [];

  constructor(
    sender: string,
    private readonly transport: Transport,
  ) {
    super(sender);
  }

  /** Has the hub hold the messages. Insert their ids into `hub_outbox`, and then commit. */
  async hold(): Promise<string[]> {
    this.requireOpen();
    this.isClosed = true;
    if (this.messages.length === 0) return [];

    if (this.messages.some((message) => message.ordering_key))
      warnOnce(
        this.transport.logger,
        `held messages of ${this.sender} do not keep the order of their key across a crash: use \`outgoing\``,
      );

    const results = await traceSend(this.messages, () => this.#holdAll());
    const ended = results.find(({ status }) => status !== "held");
    if (ended)
      throw new NotAcceptedError(
        `an earlier message with this idempotency key is ${ended.status}: use a new key, or none`,
      );
    this.#ids = results.map(({ id }) => id);
    return [...this.#ids];
  }

  /** Replaces the messages of an earlier attempt that a check-back has cancelled. */
  async #holdAll(): Promise<Schemas["AcceptedView"][]> {
    const messages = this.messages.map((message) => ({ ...message, ...CHECK_BACK }));
    const call = { body: { messages }, idempotencyKey: newKey() };

    for (;;) {
      const { results } = await this.transport.run<{ results: Schemas["AcceptedView"][] }>(
        "POST",
        "/messages/batch?hold=true&atomic=true",
        call,
      );

      let mustRepeat = false;
      for (const [index, { id, status }] of results.entries()) {
        const message = messages[index];
        if (status !== "cancelled" || !message?.idempotency_key) continue;

        // Every attempt derives the same key, so only one of them can send the message.
        message.idempotency_key = `after-${id}`;
        mustRepeat = true;
      }
      if (!mustRepeat) return results;
    }
  }

  /**
   * Warns if no check-back can arrive. A token that may not read the registration leaves that open.
   * @internal
   */
  async checkSender(): Promise<void> {
    const hasNoUrl = await this.transport
      .run<Schemas["ServiceView"]>("GET", path("services", this.sender), { timeoutMs: 3000 })
      .then(
        ({ instances }) => instances.length === 0,
        (error: unknown) => hasCode(error, codes.noService),
      );
    if (hasNoUrl)
      this.transport.logger.warn(
        `${this.sender} has no registered URL: after a crash, its messages stay held unless it consumes with new Receiver({ database })`,
      );
  }

  /** @internal */
  requireHeld(): void {
    this.isClosed = true;
    if (this.#ids.length < this.messages.length) {
      throw new Error("nothing was sent, even if you have committed: await `hold` before the commit");
    }
  }

  /** @internal */
  async confirmIfCommitted(): Promise<void> {
    const [id] = this.#ids;
    if (id && (await mayConfirm(id, this.sender, this.transport.logger))) await this.confirm();
  }

  /** @internal */
  async confirm(): Promise<void> {
    try {
      for (const id of this.#ids) await this.transport.run("POST", path("messages", id, "confirm"));
    } catch (error) {
      this.transport.logger.warn(`committed messages stay held until the hub's check-back: ${String(error)}`);
    }
  }
}
