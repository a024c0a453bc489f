/** The replies of a saga's steps. Reading one that was not kept throws, because null would be a guess. */

type Replies = Record<string, unknown>;

/** The step's action has succeeded, but its saga has not kept the reply. */
export class DroppedReplyError extends Error {
  override name = "DroppedReplyError";

  constructor(readonly step: string) {
    super(`the saga has not kept the reply of the step ${step}`);
  }
}

export function guardReplies(replies: Replies, dropped: string[] = []): Replies {
  const guarded = asDelivered(replies, dropped);
  for (const step of dropped) {
    const get = () => {
      throw new DroppedReplyError(step);
    };
    Object.defineProperty(guarded, step, { get, enumerable: true });
  }
  return guarded;
}

/** A copy with null for each dropped reply. */
export function asDelivered(replies: Replies, dropped: string[] = []): Replies {
  return Object.fromEntries(
    Object.keys(replies).map((step) => [step, dropped.includes(step) ? null : replies[step]]),
  );
}

/** The steps without their reply, if this is the content of an end message. */
export function droppedAtEnd(content: unknown): string[] {
  const dropped = hasReplies(content) && "saga_id" in content ? content.dropped_replies : undefined;
  return Array.isArray(dropped) ? dropped.filter((step) => typeof step === "string") : [];
}

/** Changes the content of an end message, or what a schema has made of it. */
export function guardEnd<Content>(content: Content, dropped = droppedAtEnd(content)): Content {
  if (dropped.length === 0 || !hasReplies(content)) return content;

  const guarded = { replies: guardReplies(content.replies, dropped) };
  return Object.isFrozen(content) ? { ...content, ...guarded } : Object.assign(content, guarded);
}

/** A schema reads every reply, even those that the handler does not need. */
export function unguardEnd(content: unknown): unknown {
  const dropped = droppedAtEnd(content);
  if (dropped.length === 0 || !hasReplies(content)) return content;
  return { ...content, replies: asDelivered(content.replies, dropped) };
}

function hasReplies(content: unknown): content is { replies: Replies; dropped_replies?: unknown } {
  const replies = (content as { replies?: unknown } | null | undefined)?.replies;
  return typeof replies === "object" && replies !== null;
}
