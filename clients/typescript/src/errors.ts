/** How a call to the hub can fail. */

import type { Schemas } from "./schema.js";

export const codes = {
  noMessage: "HUB-1201",
  messageConflict: "HUB-1203",
  keyInProgress: "HUB-1205",
  batchRefused: "HUB-1209",
  batchIncomplete: "HUB-1215",
  noService: "HUB-1301",
  heartbeatUnknown: "HUB-1307",
  heartbeatNotExpected: "HUB-1308",
  noTransaction: "HUB-1601",
  transactionForgotten: "HUB-1602",
  rolledBack: "HUB-1612",
  noSaga: "HUB-1701",
} as const;

export type Problem = Partial<Schemas["Problem"]>;

/** A call failed. */
export class HubError extends Error {
  override name = "HubError";
  readonly status: number | undefined;
  readonly code: string | undefined;
  readonly errors: Schemas["FieldProblem"][];
  readonly #problem: Problem;

  constructor(message: string, problem: Problem = {}, options?: ErrorOptions) {
    super(message, options);
    this.status = problem.status;
    this.code = problem.code;
    this.errors = problem.errors ?? [];
    this.#problem = problem;
  }

  /** The last error response. */
  get problem(): Problem {
    return this.#problem;
  }

  /** What to do about it. */
  get cure(): string | undefined {
    return this.#problem.cure ?? undefined;
  }
}

/** The call certainly had no effect. */
export class NotAcceptedError extends HubError {
  override name = "NotAcceptedError";
}

/** The transaction was rolled back. */
export class RolledBackError extends NotAcceptedError {
  override name = "RolledBackError";

  /** What each participant voted, and why. */
  get votes(): Schemas["BranchVote"][] {
    return this.problem.votes ?? [];
  }
}

/** The call may have taken effect. Repeat it with this `idempotencyKey`, and it takes effect once. */
export class UnknownOutcomeError extends HubError {
  override name = "UnknownOutcomeError";

  constructor(
    message: string,
    problem: Problem,
    readonly idempotencyKey: string,
    options?: ErrorOptions,
  ) {
    super(message, problem, options);
  }
}

/** The hub accepted a request, but has no successful reply. */
export class ReplyError extends HubError {
  override name = "ReplyError";
  readonly messageId: string;
  readonly messageStatus: string;
  /** The body of a rejection. */
  readonly reply: unknown;

  constructor(message: string, outcome: Schemas["MessageOutcomeView"], options?: ErrorOptions) {
    super(message, {}, options);
    this.messageId = outcome.id;
    this.messageStatus = outcome.status;
    this.reply = outcome.reply?.body;
  }
}

/** The reply did not arrive in time. The hub keeps trying to deliver the request. */
export class ReplyTimeoutError extends ReplyError {
  override name = "ReplyTimeoutError";

  constructor(outcome: Schemas["MessageOutcomeView"], options?: ErrorOptions) {
    const cause = describeCause(outcome);
    const hint = `To see why: message-hub messages get ${outcome.id}`;
    super(`no reply in time; the hub keeps trying${cause ? ` (${cause})` : ""}. ${hint}`, outcome, options);
  }
}

/** Why the last attempt of a request failed, or else what it waits for. */
export function describeCause(outcome: Schemas["MessageOutcomeView"]): string | undefined {
  const error = [outcome.error_message, outcome.target_reason].filter(Boolean).join(": ");
  return error || outcome.waiting_for?.explanation;
}

/** Whether the hub has responded with this code. */
export function hasCode(error: unknown, code: string): error is HubError {
  return error instanceof HubError && error.code === code;
}

/** Whether the hub itself, and not a proxy, says that the call is wrong. */
export function isRefusal(error: unknown): boolean {
  if (!(error instanceof HubError) || !error.code || !error.status) return false;
  return error.status < 500 && ![408, 429].includes(error.status);
}

/** Whether the hub has refused some messages of a batch, and stored the others. */
export function isPartlyAccepted({ code, results }: Problem): boolean {
  return code === codes.batchIncomplete && ((results ?? []) as Problem[]).some((result) => !result.code);
}

/** A problem as the text of an error. */
export function describe({ code, detail = "", errors = [], votes = [], results, cure }: Problem): string {
  return [
    code ? `${code}: ${detail}` : detail,
    ...errors
      .filter((error) => !detail.includes(error.detail))
      .map((error) => `${error.pointer}: ${error.detail}`),
    ...votes
      .filter((vote) => !detail.includes(vote.reason ?? ""))
      .map((vote) => `${vote.branch}: ${vote.reason}`),
    ...((results ?? []) as Problem[]).filter(({ code }) => code && code !== codes.batchRefused).map(describe),
    ...(cure ? [cure] : []),
  ].join("\n  ");
}
