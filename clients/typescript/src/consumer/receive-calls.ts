/** Makes a consumer's calls of `receive`, and judges their failures. */

import { isRefusal } from "../errors.js";
import type { Envelope } from "../message.js";
import { path } from "../paths.js";
import type { Schemas } from "../schema.js";
import { sleep } from "../timers.js";
import type { Transport } from "../transport.js";
import { withResults, type Result } from "./results.js";
import type { ReceiveCall } from "./scheduler.js";

/** Short, because a shutdown waits for the last poll: aborting it could drop messages that are leased already. */
const POLL_MS = 2000;
const REPORT_RETRY_MS = 1000;

export class ReceiveCalls {
  readonly #target: string;
  #hasReceived = false;
  #refusedSince: number | undefined;

  constructor(
    private readonly transport: Transport,
    service: string,
    private readonly leaseSeconds: number,
    /** Ends the calls. */
    private readonly signal: AbortSignal,
  ) {
    this.#target = path("services", service, "receive");
  }

  /** Resolves to the messages. After a failure, it pauses if a retry can help, or throws if none ever will. */
  async run(call: ReceiveCall): Promise<Envelope[] | { keepResults: boolean }> {
    try {
      return await this.#receive(call);
    } catch (error) {
      if (call.results.length > 0) return { keepResults: await this.#onReportError(call.results, error) };

      if (this.#isLastingRefusal(error)) throw error;
      if (!this.signal.aborted) this.#warn(`cannot receive messages; retrying: ${String(error)}`);
      await sleep(POLL_MS, this.signal);
      return { keepResults: false };
    }
  }

  warnOfLost(results: readonly Result[], cause: string): void {
    for (const { id } of results)
      this.#warn(`the hub did not take the result of ${id}, which may arrive again: ${cause}`);
  }

  async #receive({ max, ahead, results }: ReceiveCall): Promise<Envelope[]> {
    const waitMs = results.length > 0 ? 0 : POLL_MS;
    const fields = { max, ahead, lease_seconds: this.leaseSeconds, wait_seconds: waitMs / 1000 };
    const { messages, results: verdicts = [] } = await this.transport.run<Schemas["ReceivedBatch"]>(
      "POST",
      this.#target,
      {
        json: withResults(fields, results),
        // This release may have the fix for what has failed, so the hub brings those retries forward.
        headers: this.#hasReceived ? {} : { "hub-consumer-started": "true" },
        waitMs,
        signal: this.signal,
      },
    );
    if (!Array.isArray(messages) || verdicts.length !== results.length)
      throw new Error("the response is not from a Message Hub");

    this.#hasReceived = true;
    this.#refusedSince = undefined;
    results.forEach(({ id, action }, index) => {
      const verdict = verdicts[index]!;
      // A nack or a release gets 409 once the lease has ended, as through an earlier try of this call.
      if ("code" in verdict && (action === "ack" || verdict.status !== 409))
        this.#warn(`the hub refused the ${action} of ${id}: ${verdict.detail}`);
    });
    return messages;
  }

  /** Resolves to whether to send the results again. They outlast an outage, because their work is done. */
  async #onReportError(results: Result[], error: unknown): Promise<boolean> {
    if (this.signal.aborted || (isRefusal(error) && !this.transport.awaitsRenewal(error))) {
      this.warnOfLost(results, String(error));
      return false;
    }

    this.#warn(`cannot receive messages or report results; retrying: ${String(error)}`);
    if (await sleep(REPORT_RETRY_MS, this.signal)) return true;
    this.warnOfLost(results, String(error));
    return false;
  }

  /** At the start, a refusal is a wrong setting. Later, a token or a registration may be about to return. */
  #isLastingRefusal(error: unknown): boolean {
    if (!isRefusal(error) || (this.#hasReceived && this.transport.awaitsRenewal(error))) {
      this.#refusedSince = undefined;
      return false;
    }
    this.#refusedSince ??= performance.now();
    return !this.#hasReceived || performance.now() - this.#refusedSince > this.transport.timeoutMs;
  }

  #warn(text: string): void {
    this.transport.logger.warn(text);
  }
}
