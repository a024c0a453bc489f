/** A message as the REST API takes it. */

import type { MessageOptions } from "./message.js";
import { withTenant } from "./propagation.js";
import type { Schemas } from "./schema.js";

export type Recipient = { target_service: string } | { topic: string };

/** The body of a send. The hub refuses an option that it does not know. */
export function toInput(
  sender: string | undefined,
  recipient: Recipient,
  type: string,
  content: unknown,
  options: MessageOptions,
): Schemas["MessageInput"] {
  // Sorted, because a repeat must have the same bytes.
  const fields = (Object.keys(options) as (keyof MessageOptions)[])
    .sort()
    .map((name) => [name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`), options[name]] as const);
  return withTenant({
    sender_service: sender,
    ...recipient,
    message_type: type,
    content,
    ...Object.fromEntries(fields),
  });
}
