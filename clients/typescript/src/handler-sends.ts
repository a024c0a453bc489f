/** Runs a send, publication, batch or saga, so that the retry of a handler does not double it. */

import { currentAttempt } from "./attempt.js";
import { warnIfInTransaction } from "./direct-writes.js";
import { sortedCopy } from "./json.js";
import type { Call, Transport } from "./transport.js";

interface Stored {
  id?: string;
  status?: string;
  results?: { id: string }[];
}

export async function runSend<T extends Stored>(
  transport: Transport,
  target: string,
  call: Call,
): Promise<T> {
  const attempt = currentAttempt.getStore();
  const given = call.idempotencyKey ?? undefined;
  if (given !== undefined) attempt?.sendKeys.reserve(given);
  if (given !== undefined || !attempt?.derivesKeys) return transport.run("POST", target, call);

  warnIfInTransaction(target, call.body, transport.logger);
  const isSaga = target === "/sagas";
  const values = sortedCopy(call.body);

  for (;;) {
    const idempotencyKey = attempt.sendKeys.take(target, values);
    // The hub compares the repeat of a saga byte for byte.
    const keyed = { ...call, idempotencyKey, body: isSaga ? values : call.body };
    const { result, isRepeat } = await transport
      .exchange<T>("POST", target, keyed)
      .catch((error: unknown) => {
        attempt.sendKeys.giveBack(idempotencyKey);
        throw error;
      });
    if (!isRepeat) return result;
    // Its work is undone, so the next key starts it anew.
    if (isSaga && (result.status === "compensating" || result.status === "compensated")) continue;

    transport.logger.warn(
      `the handler of ${attempt.message.id} repeats a call that has made ${(result.results?.[0] ?? result).id}, ` +
        "so nothing is sent again. To send anyway, pass an `idempotencyKey`",
    );
    return result;
  }
}
