/** Verifies and reads the calls that the hub makes to a service. No I/O. */

import { createHmac } from "node:crypto";

import { Webhook, WebhookVerificationError } from "standardwebhooks";

import { clean } from "./config.js";
import type { HeaderValues } from "./http.js";
import { parse } from "./json.js";
import type { Envelope } from "./message.js";
import type { BranchCall } from "./participant.js";
import type { Schemas } from "./schema.js";

export type HubCall =
  | { kind: "message"; envelope: Envelope }
  | { kind: "branch"; call: BranchCall }
  | { kind: "checkBack"; messageId: string };

/** The library's own SHA-256 is JavaScript, and takes most of the time for a large message. */
class NativeWebhook extends Webhook {
  readonly #key: Buffer;

  constructor(secret: string) {
    super(secret);
    this.#key = Buffer.from(secret, "base64");
  }

  override sign(id: string, time: Date, payload: string | Uint8Array): string {
    const hmac = createHmac("sha256", this.#key).update(`${id}.${Math.floor(time.getTime() / 1000)}.`);
    return `v1,${hmac.update(payload).digest("base64")}`;
  }
}

export class Verifier {
  readonly #webhooks: Webhook[];

  constructor(secrets: string[]) {
    const keys = secrets.map((secret) => clean(secret).replace(/^whsec_|\s/g, ""));
    if (keys.length === 0 || !keys.every((key) => /^[A-Za-z0-9+/]{32,}={0,2}$/.test(key))) {
      throw new TypeError(
        "new Receiver({ secret }) needs the service's signing secret: base64 of at least 24 bytes",
      );
    }
    this.#webhooks = keys.map((key) => new NativeWebhook(key.padEnd(Math.ceil(key.length / 4) * 4, "=")));
  }

  /**
   * Throws `WebhookVerificationError` unless the hub made this call.
   *
   * The signature covers only the id, the time and the body, so these decide what the call is about.
   */
  read(headers: HeaderValues, body: Buffer): HubCall {
    this.#verify(headers, body);
    const signedId = required(headers, "webhook-id");
    const text = body.toString();
    if (signedId.includes(":")) return { kind: "branch", call: branchCall(signedId, headers, text) };
    if (!text) return { kind: "checkBack", messageId: signedId };

    let envelope = parse(text) as Envelope | null;
    if (headers["hub-signature"]) {
      const names = Object.keys(headers).filter((name) => name.startsWith("ce-"));
      const lines = names.sort().map((name) => `${name}:${headers[name]}\n`);
      this.#verify({ ...headers, "webhook-signature": headers["hub-signature"] }, lines.join(""));
      envelope = cloudEvent(headers, envelope);
    }
    // Content cannot pass for an envelope: its sender did not know the id.
    if (envelope?.id !== signedId) throw new WebhookVerificationError("Missing Hub-Signature");
    const { traceparent, tracestate } = headers;
    const snoozes = Number(headers["hub-snoozes"] ?? 0);
    return { kind: "message", envelope: { traceparent, tracestate, snoozes, ...envelope } };
  }

  #verify(headers: HeaderValues, payload: Buffer | string): void {
    for (const webhook of this.#webhooks) {
      try {
        webhook.verify(payload, headers, { jsonParse: false });
        return;
      } catch (error) {
        if (webhook === this.#webhooks.at(-1)) throw error;
      }
    }
  }
}

function required(headers: HeaderValues, name: string): string {
  const value = headers[name];
  if (value === undefined) throw new WebhookVerificationError(`Missing ${name}`);
  return value;
}

function branchCall(signedId: string, headers: HeaderValues, text: string): BranchCall {
  const [transactionId, id, phase] = signedId.split(":") as [string, string, BranchCall["phase"]];
  const body = parse(text || "{}") as Partial<Schemas["ParticipantCall"]>;
  return {
    phase,
    branch: { transactionId, id, metadata: body.metadata ?? {}, ownMetadata: body.own_metadata ?? {} },
    epoch: Number(required(headers, "hub-tx-epoch")),
    deadline: required(headers, "hub-tx-deadline"),
  };
}

function cloudEvent(headers: HeaderValues, content: unknown): Envelope {
  const attribute = (name: string) => decodeURIComponent(required(headers, `ce-${name}`));
  const optional = (name: string) => (`ce-${name}` in headers ? attribute(name) : undefined);
  return {
    id: attribute("id"),
    message_type: attribute("type"),
    content,
    sender_service: attribute("source"),
    target_service: optional("target"),
    metadata: parse(optional("metadata") ?? "{}") as Envelope["metadata"],
    created_at: attribute("time"),
    attempt: Number(attribute("attempt")),
    ordering_key: optional("orderingkey"),
    tenant: optional("tenant"),
    // A service can ask for it in quotes.
    idempotency_key: headers["idempotency-key"]?.replaceAll('"', ""),
    topic: optional("topic"),
    publication_id: optional("publicationid"),
    schedule:
      "ce-schedule" in headers
        ? { name: attribute("schedule"), scheduled_at: attribute("scheduledat") }
        : undefined,
  };
}
