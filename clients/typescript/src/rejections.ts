/**
 * Tells the rejections that `Promise.allSettled` has reported from replies of the same shape.
 *
 * `{ status: "rejected", reason: "sold out" }` may be either, and only its origin shows which.
 */

const reported = new WeakSet<object>();
let isTracking = false;

/** Wraps `Promise.allSettled`, whose results stay the same. */
export function trackRejections(): void {
  if (isTracking) return;
  isTracking = true;

  // eslint-disable-next-line @typescript-eslint/unbound-method -- The proxy passes `this` on.
  const tracking = new Proxy(Promise.allSettled, {
    apply: (allSettled, self, args) =>
      (Reflect.apply(allSettled, self, args) as Promise<PromiseSettledResult<unknown>[]>).then(record),
  });

  // Unlike an assignment, it does not throw if the built-in objects are frozen.
  Reflect.set(Promise, "allSettled", tracking);
}

function record(results: PromiseSettledResult<unknown>[]): PromiseSettledResult<unknown>[] {
  for (const result of results) if (result.status === "rejected") reported.add(result);
  return results;
}

export function isReportedRejection(item: object): boolean {
  return reported.has(item);
}
