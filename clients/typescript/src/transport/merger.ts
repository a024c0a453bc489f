/** Lets the attempts of sends share requests. Each call still retries, times out and aborts by itself. */

import { afterThisTurn } from "../timers.js";
import type { Pending } from "./http-client.js";
import { firstThatFit, mergedRequest, splitOutcome, toPart, type Part } from "./merged-request.js";
import { ended, startAttempt, type ApiRequest, type Route } from "./requests.js";
import { noResponse, type AttemptOutcome } from "./responses.js";
import type { TokenSource } from "./tokens.js";

/** For each route. With several, a request that hangs does not stall all sends. */
const MAX_REQUESTS = 4;
/** An idle route splits a longer queue, so that the hub stores one half while the other's callers go on. */
const MAX_UNSPLIT = 32;
const MAX_QUEUED_SENDS = 100_000;
const MAX_QUEUED_BYTES = 512 << 20;
const QUEUE_FULL = {
  detail: "the client's queue is full, with 100,000 sends or 512 MiB that wait for the hub",
  cure: "Await some sends before you start more.",
};

interface Send {
  request: ApiRequest;
  part: Part;
  resolve: (outcome: AttemptOutcome) => void;
  reject: (error: unknown) => void;
  /** Changes as the send moves from the queue into a request. */
  cancel: () => void;
}

/** The sends of one route. */
interface Queue {
  route: Route;
  sends: Set<Send>;
  requestsInFlight: number;
  isFlushDue: boolean;
}

export class Merger {
  /** By token and node. A queue exists only while it has work, because a function may give ever new tokens. */
  readonly #queues = new Map<TokenSource, Map<string, Queue>>();
  #queuedSends = 0;
  #queuedBytes = 0;

  /** Like `startAttempt`, for `POST /messages`. */
  startAttempt(route: Route, request: ApiRequest): Pending<AttemptOutcome> {
    const part = toPart(request);
    if (!part) return startAttempt(route, request);
    if (this.#queuedSends === MAX_QUEUED_SENDS || this.#queuedBytes + part.bytes > MAX_QUEUED_BYTES)
      return ended({ problem: QUEUE_FULL, mayHaveSucceeded: false });

    const queue = this.#queueOf(route);
    const { promise: outcome, resolve, reject } = Promise.withResolvers<AttemptOutcome>();
    const cancel = () => {
      this.#dequeue(queue, send);
      resolve(timedOut(route, false));
    };
    const send: Send = { request, part, resolve, reject, cancel };

    queue.sends.add(send);
    this.#queuedSends++;
    this.#queuedBytes += part.bytes;
    this.#flushSoon(queue);
    return { outcome, cancel: () => send.cancel() };
  }

  #queueOf(route: Route): Queue {
    let byNode = this.#queues.get(route.token);
    if (!byNode) this.#queues.set(route.token, (byNode = new Map<string, Queue>()));

    let queue = byNode.get(route.node);
    if (!queue)
      byNode.set(route.node, (queue = { route, sends: new Set(), requestsInFlight: 0, isFlushDue: false }));
    return queue;
  }

  #forget({ token, node }: Route): void {
    const byNode = this.#queues.get(token);
    byNode?.delete(node);
    if (byNode?.size === 0) this.#queues.delete(token);
  }

  #dequeue(queue: Queue, send: Send): void {
    if (!queue.sends.delete(send)) return;
    this.#queuedSends--;
    this.#queuedBytes -= send.part.bytes;
  }

  #flushSoon(queue: Queue): void {
    if (queue.isFlushDue || queue.requestsInFlight === MAX_REQUESTS) return;
    queue.isFlushDue = true;
    afterThisTurn(() => this.#flush(queue));
  }

  #flush(queue: Queue): void {
    queue.isFlushDue = false;
    while (queue.sends.size > 0 && queue.requestsInFlight < MAX_REQUESTS) {
      const { size } = queue.sends;
      const isSplit = size > MAX_UNSPLIT && queue.requestsInFlight === 0;
      const sends = firstThatFit(queue.sends, isSplit ? Math.ceil(size / 2) : size);
      for (const send of sends) this.#dequeue(queue, send);

      queue.requestsInFlight++;
      void (sends.length === 1 ? sendAlone(queue.route, sends[0]!) : sendMerged(queue.route, sends)).then(
        () => {
          queue.requestsInFlight--;
          this.#flushSoon(queue);
        },
      );
    }
    if (queue.requestsInFlight === 0) this.#forget(queue.route);
  }
}

async function sendAlone(route: Route, send: Send): Promise<void> {
  try {
    const { outcome, cancel } = startAttempt(route, send.request);
    send.cancel = cancel;
    send.resolve(await outcome);
  } catch (error) {
    send.reject(error);
  }
}

async function sendMerged(route: Route, sends: Send[]): Promise<void> {
  const waiting = new Set(sends);
  try {
    const { outcome, cancel } = startAttempt(route, mergedRequest(sends.map(({ part }) => part)));
    for (const send of sends) {
      send.cancel = () => {
        waiting.delete(send);
        send.resolve(timedOut(route, true));
        if (waiting.size === 0) cancel();
      };
    }

    const outcomes = splitOutcome(route.node, await outcome, sends.length);
    if (outcomes) outcomes.forEach((each, index) => sends[index]!.resolve(each));
    else for (const send of waiting) void sendAlone(route, send);
  } catch (error) {
    for (const send of sends) send.reject(error);
  }
}

function timedOut({ node }: Route, wasSent: boolean): AttemptOutcome {
  const error = new Error(wasSent ? "timeout" : "timeout behind earlier sends");
  return noResponse(node, { error, wasConnected: wasSent });
}
