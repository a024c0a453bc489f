/** Runs a call: fails over between the nodes, and retries with the same idempotency key and the same bytes. */

import { randomBytes } from "node:crypto";

import { inRange, nodeUrls, parseToken, refuseUnknown, type ClientOptions, type Logger } from "./config.js";
import { DevDiscovery } from "./dev.js";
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
import { inheritedHeaders } from "./propagation.js";
import { DAY_MS, sleep, unlessAborted } from "./timers.js";
import { TokenFile, tokenFromEnvironment } from "./token-file.js";
import { untraced } from "./tracing.js";

const INITIAL_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 2000;
/** With less time, an attempt would only turn a certain failure into an unknown outcome. */
const MIN_ATTEMPT_MS = 250;
/** The codes of errors about a node's certificate. */
const UNTRUSTED = /CERT|UNABLE_TO_VERIFY/;

export interface Call {
  body?: unknown;
  idempotencyKey?: string;
  headers?: Record<string, string>;
  /** How long a node may wait before it responds. */
  waitMs?: number;
  /** For all attempts; by default, the client's timeout and `waitMs`. */
  timeoutMs?: number;
  signal?: AbortSignal;
}

/** Not a `Request`, which `fetch` would copy, piping its body through a further stream. */
interface HttpRequest {
  url: string;
  method: string;
  headers: Record<string, string>;
  body?: string;
}

interface Success<T = unknown> {
  result: T;
  /** Whether an earlier request with the same key had made the result. */
  isRepeat: boolean;
}

interface FailedAttempt {
  problem: Problem;
  mayHaveSucceeded: boolean;
  /** Absent if a retry would not help. */
  retryAfterMs?: number;
  /** What the token function or file threw. */
  tokenError?: Error;
}

/** An idempotency key. It begins with the time, which keeps the hub's index of keys compact. */
export function newKey(): string {
  return `${Date.now().toString(16).padStart(12, "0")}-${randomBytes(10).toString("hex")}`;
}

/** A path in which no segment can act as two, or as `..`. */
export function path(...segments: string[]): string {
  if (segments.some((segment) => !segment || segment === "." || segment === "..")) {
    throw new TypeError("a name must not be empty, '.' or '..'");
  }
  return segments.map((segment) => `/${encodeURIComponent(segment)}`).join("");
}

export class Transport {
  readonly logger: Logger;
  readonly timeoutMs: number;
  #urls: string[];
  #token: NonNullable<ClientOptions["token"]> | TokenFile | DevDiscovery;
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
    const body = call.body === undefined ? undefined : stringify(call.body);
    const inherited = method === "POST" ? inheritedHeaders() : {};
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
      const headers = {
        ...inherited,
        ...call.headers,
        ...(body !== undefined && { "content-type": "application/json" }),
        "idempotency-key": encodeURI(idempotencyKey),
      };
      const outcome = await this.#authorizedAttempt(
        { url: `${urls[node]}/api/v1${target}`, method, headers, body },
        Math.min(attemptMs, deadline - performance.now()),
        signal,
      );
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

  /** Rejects for a wrong setting: a malformed token, or a file that has never had one. */
  async checkToken(): Promise<void> {
    if (typeof this.#token === "string" || this.#token instanceof TokenFile) await this.#currentToken("");
  }

  /** Whether the hub has refused a token that its file may yet replace. */
  awaitsRenewal(error: unknown): boolean {
    return this.#token instanceof TokenFile && error instanceof HubError && error.status === 401;
  }

  async #currentToken(url: string): Promise<string> {
    const source = this.#token;
    if (source instanceof DevDiscovery) return source.tokenFor(url);
    if (source instanceof TokenFile) return source.current();
    return parseToken(typeof source === "string" ? source : await source());
  }

  async #authorizedAttempt(
    request: HttpRequest,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<Success | FailedAttempt> {
    const isFunction = typeof this.#token === "function";
    try {
      const timeout = isFunction
        ? AbortSignal.timeout(Math.ceil(Math.max(timeoutMs, MIN_ATTEMPT_MS)))
        : undefined;
      const token = await unlessAborted(this.#currentToken(request.url), timeout);
      if (token) request.headers.authorization = `Bearer ${token}`;
    } catch (error) {
      if (typeof this.#token === "string") throw error;
      const detail = isFunction ? `the token function failed: ${String(error)}` : (error as Error).message;
      return { problem: { detail }, mayHaveSucceeded: false, retryAfterMs: 0, tokenError: error as Error };
    }
    return attempt(request, timeoutMs, signal);
  }
}

/** The hub remembers no key for a test message, or for a transfer to whichever node. */
function isIdempotent(target: string, body: unknown): boolean {
  const [route = ""] = target.split("?");
  if (route === "/cluster/transfer-leader") return typeof (body as { to?: unknown } | null)?.to === "number";
  return !/^\/services\/[^/]+\/test$/.test(route);
}

/** Refuses a value whose text is the same for every call. */
function keyText(key: unknown): string {
  const text = String(key);
  if (
    typeof key === "boolean" ||
    typeof key === "function" ||
    (typeof key !== "string" && /^(NaN|Invalid Date|\[object .*)$/.test(text))
  )
    throw new TypeError("idempotencyKey must be a string");
  return text;
}

function backoffMs(rounds: number): number {
  return Math.min(INITIAL_BACKOFF_MS * 2 ** (rounds - 1), MAX_BACKOFF_MS) * (0.5 + Math.random() / 2);
}

async function attempt(
  { url, ...init }: HttpRequest,
  timeoutMs: number,
  signal?: AbortSignal,
): Promise<Success | FailedAttempt> {
  // Not `AbortSignal.any`: `fetch` would reject with the reason of `signal`, which may be any value.
  const controller = new AbortController();
  const abort = () => controller.abort(new Error("timeout"));
  const timer = setTimeout(abort, Math.max(timeoutMs, MIN_ATTEMPT_MS));
  signal?.addEventListener("abort", abort);
  try {
    const response = await untraced(() =>
      fetch(url, { ...init, redirect: "manual", signal: controller.signal }),
    );
    const body = parseObject(await response.text());
    if (response.status !== 204 && !(response.ok && body)) return refusal(response, body);
    return { result: body, isRepeat: response.headers.get("idempotent-replayed") === "true" };
  } catch (error) {
    // Throws if the request itself is at fault, like a GET with a body: no retry would help.
    const request = new Request(url, init);
    const cause = ((error as Error).cause ?? error) as NodeJS.ErrnoException;
    const problem = {
      detail: `no response from ${new URL(request.url).origin}: ${cause.message || cause.code}`,
      cure: UNTRUSTED.test(cause.code ?? "")
        ? "If the nodes use your own certificate authority, name it in NODE_EXTRA_CA_CERTS."
        : "Check that the hub runs, and that MESSAGE_HUB_URL names its nodes.",
    };
    return { problem, mayHaveSucceeded: !failedToConnect(cause), retryAfterMs: 0 };
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

function failedToConnect({ syscall, code = "" }: NodeJS.ErrnoException): boolean {
  return (
    syscall === "connect" ||
    syscall === "getaddrinfo" ||
    /ECONNREFUSED|CONNECT_TIMEOUT/.test(code) ||
    UNTRUSTED.test(code)
  );
}

function parseObject(text: string): object | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === "object" && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}

function refusal({ status, url, headers }: Response, body: Problem = {}): FailedAttempt {
  const isFromHub = String(body.code).startsWith("HUB-");
  const problem = isFromHub
    ? body
    : { status, detail: `${new URL(url).origin} responded with ${status}, but not like a Message Hub` };
  const mayHaveSucceeded =
    problem.outcome === "unknown" ||
    problem.code === codes.keyInProgress ||
    // A proxy does not know what the node did.
    (status >= 500 && !(isFromHub && status === 503));
  // An atomic batch gets 422 for a full backlog, too.
  const isTransient = [408, 429, 503].includes(status) || (status === 422 && Boolean(problem.retry_after_ms));
  if (!mayHaveSucceeded && !isTransient) return { problem, mayHaveSucceeded };
  const retryAfterMs = problem.retry_after_ms ?? (Number(headers.get("retry-after")) * 1000 || 0);
  return { problem, mayHaveSucceeded, retryAfterMs };
}
