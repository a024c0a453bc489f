/** Checks bodies with any library that implements Standard Schema (https://standardschema.dev). */

import type { Handler, Message } from "./message.js";
import { droppedAtEnd, guardEnd, unguardEnd } from "./saga-replies.js";
import { reportUnreadable } from "./unreadable.js";

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

type Result<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

/** A schema of zod, valibot or another such library. */
export interface StandardSchema<Output = unknown> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Result<Output> | Promise<Result<Output>>;
  };
}

const MAX_ISSUES = 20;
/** Any other key is taken for data, such as an email address in a record. */
const FIELD_NAME = /^[\p{L}_$][\p{L}\d_$]{0,63}$/u;

/** For a wrapper such as `once`: builds it again around a handler that validates. */
export const validateInside = new WeakMap<object, (schema: StandardSchema) => Handler>();

export function withSchema(schema: StandardSchema, handler: Handler): Handler {
  requireSchema(schema);
  return validateInside.get(handler)?.(schema) ?? validating(schema, handler);
}

export function validating<Content, Rest extends unknown[]>(
  schema: StandardSchema,
  handler: (message: Message<Content>, ...rest: Rest) => unknown,
): (message: Message, ...rest: Rest) => Promise<unknown> {
  return async (message, ...rest) => {
    const content = await validate(schema, unguardEnd(message.content), (fields) =>
      reportUnreadable(message, "content", `the content is invalid: ${fields}`),
    );
    // In place, because a copy would read `signal`, which tells the attempt that the handler can stop.
    message.content = guardEnd(content, droppedAtEnd(message.content));
    return handler(message as Message<Content>, ...rest);
  };
}

export function requireSchema(schema: unknown): asserts schema is StandardSchema {
  if (typeof (schema as Partial<StandardSchema> | undefined)?.["~standard"]?.validate !== "function")
    throw new TypeError("expected a Standard Schema, such as one of zod or valibot");
}

/** Resolves to the schema's output. `toError` gets the fields that do not fit, without their values. */
export async function validate<Output>(
  schema: StandardSchema<Output>,
  value: unknown,
  toError: (fields: string) => Error,
): Promise<Output> {
  const result = await schema["~standard"].validate(value);
  if (result.issues) throw toError(result.issues.slice(0, MAX_ISSUES).map(describe).join(", "));
  return result.value;
}

/** An issue's message may quote the value. Its kind is `code` in zod, and `type` in valibot. */
function describe({ path = [], code, type }: Issue & { code?: string; type?: string }): string {
  const keys = Array.from(path, (segment) => {
    const key = typeof segment === "object" ? segment.key : segment;
    return typeof key === "number" || FIELD_NAME.test(String(key)) ? String(key) : "*";
  });
  return `${keys.join(".") || "content"} (${code ?? type ?? "invalid"})`;
}
