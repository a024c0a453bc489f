/** Runs a call: fails over between the nodes, and retries with the same idempotency key and the same bytes. */

import { inRange, nodeUrls, parseToken, refuseUnknown, type ClientOptions, type Logger } from "./config.js";
import { warnIfInTransaction } from "./direct-writes.js";
import {
  codes,
  describe,
  HubError,
  isPartlyAccepted,
  NotAcceptedError,
  RolledBackError,
  UnknownOutcomeError,
  type Problem,
} from "./errors.js";
import { stringify } from "./json.js";
import { keyText, newKey } from "./keys.js";
import { isIdempotent } from "./paths.js";
import { inherited } from "./propagation.js";
import { DAY_MS, sleep } from "./timers.js";
import { DevDiscovery } from "./transport/dev.js";
import { Merger } from "./transport/merger.js";
import { startAttempt, type ApiRequest, type CallContext } from "./transport/requests.js";
import type { AttemptOutcome, Success } from "./transport/responses.js";
import { TokenFile, tokenFromEnvironment } from "./transport/token-file.js";
import { callForToken, type TokenFunction, type TokenSource } from "./transport/tokens.js";

const INITIAL_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 2000;
/** With less time, an attempt would only turn a certain failure into an unknown outcome. */
const MIN_ATTEMPT_MS = 250;

export interface Call {
  body?: unknown;
  /** In place of `body`, if that is encoded already. */
  json?: string;
  idempotencyKey?: string;
  headers?: Record<string, string>;
  /** How long a node may wait before it responds. */
  waitMs?: number;
  /** For all attempts; by default, the client's timeout and `waitMs`. */
  timeoutMs?: number;
  signal?: AbortSignal;
  /** Whether it is a plain `POST /messages`, which may share a request with others. */
  merges?: boolean;
}

export class Transport {
  readonly logger: Logger;
  readonly timeoutMs: number;
  readonly #merger = new Merger();
  #urls: string[];
  #token: TokenSource | TokenFunction;
  /** The index of the node that is asked first. */
  #preferred = 0;

  constructor({ url, token, timeoutMs = 30_000, logger = console, ...rest }: Omit<ClientOptions, "service">) {
    refuseUnknown(rest);
    this.logger = logger;

    const dev = !url?.length && token === undefined ? DevDiscovery.fromEnvironment() : undefined;
    this.#urls = nodeUrls(dev?.urls() ?? url);
    this.#token = dev ?? token ?? tokenFromEnvironment(logger);
    this.timeoutMs = inRange("timeoutMs", timeoutMs, 1, DAY_MS);
  }

  async run<T>(method: string, target: string, call: Call = {}): Promise<T> {
    return (await this.exchange<T>(method, target, call)).result;
  }

  async exchange<T>(method: string, target: string, call: Call): Promise<Success<T>> {
    if (method === "POST" && !call.idempotencyKey) warnIfInTransaction(target, call.body, this.logger);

    const { waitMs = 0, timeoutMs = this.timeoutMs + waitMs, signal } = call;
    const idempotencyKey = keyText(call.idempotencyKey ?? newKey());
    const body = call.body === undefined ? call.json : stringify(call.body);
    const request = {
      method,
      target,
      context: contextOf(method, idempotencyKey),
      headers: call.headers,
      body,
    };
    // A call that has begun at the hub of a test must not go on at the real one.
    const urls = this.#urls;
    const nodes = urls.length;
    const deadline = performance.now() + timeoutMs;
    // A node that hangs must leave time for the others.
    const attemptMs = waitMs + Math.min(timeoutMs, this.timeoutMs) / nodes;
    let node = this.#preferred % nodes;
    let problem: Problem = {};
    let mayHaveSucceeded = false;
    let retryAfterMs = 0;
    let tokenError: Error | undefined;

    for (let attempts = 1; !signal?.aborted; attempts++) {
      const limitMs = Math.max(Math.min(attemptMs, deadline - performance.now()), MIN_ATTEMPT_MS);
      const outcome = await this.#attempt(urls[node]!, request, limitMs, call);
      if ("result" in outcome) return outcome as Success<T>;

      tokenError = outcome.tokenError;
      mayHaveSucceeded ||= outcome.mayHaveSucceeded || isPartlyAccepted(outcome.problem);
      // What another node has said tells more than a lost connection.
      if (outcome.problem.status || !problem.code) problem = outcome.problem;
      if (outcome.retryAfterMs === undefined || signal?.aborted) break;
      retryAfterMs = Math.max(retryAfterMs, outcome.retryAfterMs);
      node = this.#preferred = (node + 1) % nodes;
      if (mayHaveSucceeded && !isIdempotent(target, call.body)) break;

      let delayMs = 0;
      if (attempts % nodes === 0) {
        delayMs = Math.max(retryAfterMs, backoffMs(attempts / nodes));
        retryAfterMs = 0;
      }
      const leftMs = deadline - performance.now();
      if (delayMs + MIN_ATTEMPT_MS >= leftMs) break;
      if (attempts === 3 * nodes)
        this.logger.warn(`${problem.detail}; retrying for up to ${Math.round(leftMs / 1000)} s`);
      await sleep(delayMs, signal);
    }

    if (this.#token instanceof DevDiscovery && (!problem.code || problem.status === 401)) {
      problem.cure = this.#token.staleFileCure() ?? problem.cure;
    }

    if (problem.code === codes.rolledBack) throw new RolledBackError(describe(problem), problem);
    if (isPartlyAccepted(problem)) throw new HubError(describe(problem), problem);
    const text = signal?.aborted ? "the call was aborted" : describe(problem);
    const options = signal?.aborted ? { cause: signal.reason as unknown } : undefined;
    // A refusal says nothing about an earlier attempt: the token may have expired in between.
    if (mayHaveSucceeded && method !== "GET") {
      throw new UnknownOutcomeError(`the outcome is unknown: ${text}`, problem, idempotencyKey, options);
    }
    throw tokenError ?? new NotAcceptedError(text, problem, options);
  }

  /** Sends later calls to the hub of a test. Returns the function that undoes this. */
  redirect(url: string, token: string): () => void {
    const original = { urls: this.#urls, token: this.#token };
    this.#urls = nodeUrls(url);
    this.#token = token;

    return () => {
      this.#urls = original.urls;
      this.#token = original.token;
    };
  }

  /** Throws for a wrong setting: a malformed token, or a file that has never had one. */
  checkToken(): void {
    if (typeof this.#token === "string") parseToken(this.#token);
    if (this.#token instanceof TokenFile) this.#token.tokenFor();
  }

  /** Whether the hub has refused a token that its file may yet replace. */
  awaitsRenewal(error: unknown): boolean {
    return this.#token instanceof TokenFile && error instanceof HubError && error.status === 401;
  }

  async #attempt(
    node: string,
    request: ApiRequest,
    timeoutMs: number,
    { signal, merges }: Call,
  ): Promise<AttemptOutcome> {
    let token = this.#token;
    if (typeof token === "function") {
      const result = await callForToken(token, timeoutMs);
      if (typeof result !== "string") return result;
      if (signal?.aborted) return { problem: {}, mayHaveSucceeded: false };
      token = result;
    }

    const route = { node, token };
    const { outcome, cancel } = merges
      ? this.#merger.startAttempt(route, request)
      : startAttempt(route, request);
    const timer = setTimeout(cancel, timeoutMs);
    signal?.addEventListener("abort", cancel);
    try {
      return await outcome;
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", cancel);
    }
  }
}

function contextOf(method: string, idempotencyKey: string): CallContext {
  const { traceparent, tracestate, correlationId } = method === "POST" ? inherited() : {};
  return {
    idempotency_key: encodeURI(idempotencyKey),
    traceparent: traceparent || undefined,
    tracestate: tracestate || undefined,
    correlation_id: correlationId || undefined,
  };
}

function backoffMs(rounds: number): number {
  return Math.min(INITIAL_BACKOFF_MS * 2 ** (rounds - 1), MAX_BACKOFF_MS) * (0.5 + Math.random() / 2);
}
