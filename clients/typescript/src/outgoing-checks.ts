/**
 * Refuses a row of the outbox table that no hub accepts. The relay would learn that only after the commit.
 *
 * Limits that depend on the hub's settings, or on what is registered, are left to the hub.
 */

import { parse, stringify } from "./json.js";
import type { MessageOptions } from "./message.js";
import { NO_TENANT } from "./propagation.js";
import {
  MAX_WAIT_DAYS,
  requireSelector,
  type SagaOptions,
  type SagaSelector,
  type SignalOptions,
} from "./sagas.js";
import type { Schemas } from "./schema.js";

/** Throws unless the JSON value is valid. */
type Check = (value: unknown, path: string) => void;

const NAME = /^[a-z0-9][a-z0-9._-]{0,99}$/;
const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;
const DAY_SECONDS = 86_400;
const YEAR_SECONDS = 365 * DAY_SECONDS;
const MAX_CONTENT_BYTES = 3 << 20;
const MAX_STEPS = 20;
const MAX_SAGA_BYTES = 64 << 10;
const MAX_SIGNAL_BYTES = 4096;
const MAX_DEPTH = 128;
const EXCLUSIVE = [
  ["orderingKey", "delaySeconds"],
  ["orderingKey", "deliverAt"],
  ["delaySeconds", "deliverAt"],
  ["ttlSeconds", "expiresAt"],
] as const;

const name = rule(`match ${NAME.source}`, (value) => typeof value === "string" && NAME.test(value));
const json = rule(
  "be a JSON value, such as null",
  (value) => !["undefined", "function", "symbol"].includes(typeof value),
);
const boolean = rule("be true or false", (value) => typeof value === "boolean");
const time = rule(
  "be a Date, or a time with a time zone, such as 2026-11-23T08:55:00Z",
  (value) => typeof value === "string" && /\d[T ]\d[\d:.,]*(Z|[+-]\d)/i.test(value),
);
const object = rule(
  "be an object",
  (value) => typeof value === "object" && value !== null && !Array.isArray(value),
);
const messageType = printableText(100);
const idempotencyKey = text(255);
const sagaKey = printableText(128);
const sagaId = rule("be a UUID", (value) => typeof value === "string" && UUID.test(value));
const priority = integer(0, 9);
const maxRetries = integer(0, 100);

const messageOptions = fields({}, {
  idempotencyKey,
  orderingKey: printableText(128),
  tenant,
  metadata,
  priority,
  delaySeconds: integer(0, YEAR_SECONDS),
  deliverAt: time,
  ttlSeconds: integer(1, 10 * YEAR_SECONDS),
  expiresAt: time,
  maxRetries,
  keepReply: boolean,
} satisfies Record<keyof MessageOptions, Check>);

const sagaOptions = fields({}, {
  key: sagaKey,
  idempotencyKey,
  timeoutSeconds: integer(1, 604_800),
  onEnd: fields({ message_type: messageType }, { context: json }),
  tenant,
} satisfies Record<keyof SagaOptions, Check>);

const abortOptions = fields({}, { key: sagaKey, id: sagaId } satisfies Record<keyof SagaSelector, Check>);

const signalOptions = fields({}, {
  key: sagaKey,
  id: sagaId,
  value: json,
  reject: text(1024),
  sender: name,
} satisfies Record<keyof SignalOptions, Check>);

const stepMessage = fields(
  { message_type: messageType, content: json },
  { metadata, priority, max_retries: maxRetries },
);
const wait = fields({ timeout_seconds: integer(1, MAX_WAIT_DAYS * DAY_SECONDS) }, {});
const stepFields = fields(
  { name },
  { target_service: name, action: stepMessage, compensation: stepMessage, wait, pivot: boolean },
);

export function checkMessage(
  destination: string,
  type: string,
  content: unknown,
  options: MessageOptions,
): void {
  const sent = asSent({ destination, type, options });
  name(sent.destination, "the service or topic");
  messageType(sent.type, "the type");
  json(content, "the content");
  if (Buffer.byteLength(stringify(content)) > MAX_CONTENT_BYTES)
    throw new TypeError(
      "the content is too large: the hub takes up to 1 MiB, or `messages.max_content_bytes`, which is at most 3 MiB",
    );
  messageOptions(sent.options, "options");

  const conflict = EXCLUSIVE.find((pair) => pair.every((option) => isSet(sent.options[option])));
  if (conflict) throw new TypeError(`${conflict[0]} cannot be combined with ${conflict[1]}`);
}

export function checkSaga(saga: Schemas["SagaInput"], options: SagaOptions): void {
  sagaOptions(asSent(options), "options");
  checkSteps(asSent(saga).steps);
  if (Buffer.byteLength(stringify({ ...saga, key: options.key ?? undefined })) > MAX_SAGA_BYTES)
    throw new TypeError("a saga must have at most 64 KiB");
}

export function checkSignal(step: string, options: SignalOptions): void {
  name(step, "the step");
  // Not `asSent`: a reason that it drops, such as a function, would turn a rejection into a yes.
  signalOptions(options, "options");
  requireSelector(options);

  if (!isSet(options.value)) return;
  if (isSet(options.reject)) throw new TypeError("value cannot be combined with reject");

  const value = stringify(options.value);
  if (Buffer.byteLength(value) > MAX_SIGNAL_BYTES)
    throw new TypeError(`options.value must have at most ${MAX_SIGNAL_BYTES} bytes as JSON`);
  if (isDeeper(parse(value), MAX_DEPTH))
    throw new TypeError(`options.value must be nested at most ${MAX_DEPTH} levels deep`);
}

export function checkAbort(options: SagaSelector): void {
  abortOptions(options, "options");
  requireSelector(options);
}

function checkSteps(steps: Schemas["SagaStepInput"][]): void {
  if (!Array.isArray(steps) || steps.length === 0 || steps.length > MAX_STEPS)
    throw new TypeError(`steps must be an array of 1 to ${MAX_STEPS} steps`);

  for (const [index, current] of steps.entries()) {
    const path = `steps[${index}]`;
    checkStep(current, path);

    const earlier = steps.slice(0, index);
    if (earlier.some((other) => other.name === current.name))
      throw new TypeError(`${path}.name is the name of an earlier step`);

    const isAfterPivot = earlier.some(({ pivot }) => pivot);
    if (isAfterPivot && current.pivot)
      throw new TypeError(`${path} is a second pivot: a saga has at most one`);
    if ((isAfterPivot || current.pivot) && current.compensation)
      throw new TypeError(
        `${path}.compensation would never be sent: the pivot and later steps are not undone`,
      );
    if ((isAfterPivot || current.pivot) && current.wait)
      throw new TypeError(`${path}.wait is not allowed: the pivot and later steps cannot wait`);
  }
  checkPivot(steps);
}

/** Without a named pivot, the hub takes the only action after the last compensation or wait. */
function checkPivot(steps: Schemas["SagaStepInput"][]): void {
  if (steps.some(({ pivot }) => pivot) || !steps.some(({ compensation }) => compensation)) return;

  const last = steps.slice(steps.findLastIndex((step) => step.compensation ?? step.wait) + 1);
  if (last.length > 1 && last.some(({ pivot }) => pivot !== false))
    throw new TypeError(
      `the pivot is ambiguous among ${last.map((step) => step.name).join(", ")}: ` +
        "set `pivot` to true for the first that cannot be undone, or to false for all of them",
    );
}

function checkStep(step: Schemas["SagaStepInput"], path: string): void {
  stepFields(step, path);

  if (step.action) name(step.target_service, `${path}.target_service`);
  else if (!step.wait) throw new TypeError(`${path} needs an action or a wait`);
  else if (step.target_service) throw new TypeError(`${path}.target_service needs an action`);
  else if (step.compensation) throw new TypeError(`${path}.compensation needs an action`);
}

function tenant(value: unknown, path: string): void {
  if (value !== NO_TENANT) printableText(128)(value, path);
}

function metadata(value: unknown, path: string): void {
  object(value, path);
  for (const key of ["correlation_id", "reply_to"]) {
    const label: unknown = Reflect.get(value as object, key);
    if (isSet(label)) text(255)(label, `${path}.${key}`);
  }
}

function fields(required: Record<string, Check>, optional: Record<string, Check>): Check {
  const known = Object.keys({ ...required, ...optional });

  return (value, path) => {
    object(value, path);
    const given = value as Record<string, unknown>;
    const unknown = Object.keys(given).find((key) => !known.includes(key));
    if (unknown) throw new TypeError(`unknown option: ${unknown}; ${path} can have ${known.join(", ")}`);

    for (const [key, check] of Object.entries(required)) check(given[key], `${path}.${key}`);
    for (const [key, check] of Object.entries(optional)) {
      if (isSet(given[key])) check(given[key], `${path}.${key}`);
    }
  };
}

function text(maxChars: number): Check {
  return rule(
    `be a string of 1 to ${maxChars} characters`,
    (value) => typeof value === "string" && value !== "" && [...value].length <= maxChars,
  );
}

function printableText(maxChars: number): Check {
  return (value, path) => {
    text(maxChars)(value, path);
    if (/\p{Control}/u.test(value as string)) throw new TypeError(`${path} must have no control characters`);
  };
}

function integer(min: number, max: number): Check {
  return rule(
    `be a whole number from ${min} to ${max}`,
    (value) => typeof value === "number" && Number.isInteger(value) && value >= min && value <= max,
  );
}

function rule(requirement: string, isValid: (value: unknown) => boolean): Check {
  return (value, path) => {
    if (!isValid(value)) throw new TypeError(`${path} must ${requirement}`);
  };
}

/** The hub sees no `undefined`, and the result of each `toJSON`. */
function asSent<T extends object>(value: T): T {
  return parse(stringify(value)) as T;
}

function isDeeper(value: unknown, levels: number): boolean {
  if (typeof value !== "object" || value === null) return false;
  return levels === 0 || Object.values(value).some((item) => isDeeper(item, levels - 1));
}

function isSet(value: unknown): boolean {
  return value !== undefined && value !== null;
}
