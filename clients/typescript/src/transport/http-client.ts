/**
 * One request over HTTP/1.1.
 *
 * `fetch` takes three times the processor, and its HTTP/2 keeps using a dead connection for minutes. The global
 * agents close idle connections, let the process exit, and follow Node.js's settings for proxies.
 */

import http, { type ClientRequest, type IncomingHttpHeaders, type IncomingMessage } from "node:http";
import https from "node:https";

import { untraced } from "../tracing.js";

const CONNECT_TIMEOUT_MS = 10_000;

export interface HttpRequest {
  url: string;
  method: string;
  headers: Record<string, string>;
  body?: string;
}

export interface HttpResponse {
  status: number;
  headers: IncomingHttpHeaders;
  text: string;
}

export interface NoResponse {
  error: NodeJS.ErrnoException;
  /** Without a connection, nothing was sent. */
  wasConnected: boolean;
}

/** Work in progress. `cancel` makes it end at once, with the outcome that it then has. */
export interface Pending<T> {
  outcome: Promise<T>;
  cancel: () => void;
}

/** Throws if the request itself is at fault, like a GET with a body. */
export function startRequest(input: HttpRequest): Pending<HttpResponse | NoResponse> {
  const request = open(input);
  const { promise: outcome, resolve } = Promise.withResolvers<HttpResponse | NoResponse>();
  let wasConnected = request.reusedSocket;

  function fail(error: Error): void {
    resolve({ error, wasConnected });
    request.destroy();
  }

  if (!wasConnected) {
    const timer = setTimeout(() => fail(new Error("timeout while connecting")), CONNECT_TIMEOUT_MS).unref();
    request.once("close", () => clearTimeout(timer));
    onConnected(request, () => {
      wasConnected = true;
      clearTimeout(timer);
    });
  }

  function succeed(response: HttpResponse): void {
    resolve(response);
    // A node can refuse a large body without reading the rest.
    if (!request.writableFinished) request.destroy();
  }

  request.on("error", fail).on("response", (response) => read(response.on("error", fail), succeed));
  request.end(input.body);
  return { outcome, cancel: () => fail(new Error("timeout")) };
}

function open({ url, method, headers, body }: HttpRequest): ClientRequest {
  if (body !== undefined && (method === "GET" || method === "HEAD"))
    throw new TypeError(`a ${method} request cannot have a body`);

  const client = url.startsWith("https:") ? https : http;
  const request = untraced(() => client.request(url, { method, headers }));
  // Some firewalls refuse a request without it.
  request.setHeader("user-agent", "node");
  if (body !== undefined) {
    request.setHeader("content-type", "application/json");
    request.setHeader("content-length", Buffer.byteLength(body));
  }
  return request;
}

function onConnected(request: ClientRequest, listener: () => void): void {
  request.once("socket", (socket) => {
    if (socket.connecting) socket.once("encrypted" in socket ? "secureConnect" : "connect", listener);
    else listener();
  });
}

function read(response: IncomingMessage, onEnd: (response: HttpResponse) => void): void {
  const chunks: Buffer[] = [];
  response.on("data", (chunk: Buffer) => chunks.push(chunk));
  response.on("end", () => {
    const { statusCode: status = 0, headers } = response;
    onEnd({ status, headers, text: Buffer.concat(chunks.splice(0)).toString() });
  });
}
