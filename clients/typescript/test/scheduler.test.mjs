// The decisions of a consumer, without a hub or a clock.

import assert from "node:assert/strict";
import { test } from "node:test";

const { Scheduler } = await import(new URL("consumer/scheduler.js", import.meta.resolve("message-hub")));

const DONE = "null";
const envelopes = (...ids) => ids.map((id) => ({ id, attempt: 1 }));
const asked = ({ max, ahead }) => ({ max, ahead });
const reported = ({ results }) => results.map(({ id, action }) => `${action} ${id}`);

/** Has measured both times, and runs `a` and `b` in its two slots from the time 0 on. */
function running({ handlerMs = 1, roundTripMs = 4, leaseMs = 30_000 } = {}) {
  const scheduler = new Scheduler(2, leaseMs);
  const [first] = scheduler.onResponse(scheduler.nextCall(-1000), envelopes("first"), -1000);
  scheduler.onHandlerEnd(first.lease, DONE, handlerMs);
  const [a, b] = scheduler.onResponse(scheduler.nextCall(-roundTripMs), envelopes("a", "b"), 0);
  const end = (job, outcome = DONE) => scheduler.onHandlerEnd(job.lease, outcome, handlerMs);
  return { scheduler, a, b, end };
}

/** Like `running`, but `c` has the slot of `a`, and `d` and `e` wait. */
function waiting(options) {
  const { scheduler, a, b, end } = running(options);
  end(a);
  const [c] = scheduler.onResponse(scheduler.nextCall(-4), envelopes("c", "d", "e"), 0);
  return { scheduler, b, c, end };
}

test("one poll asks for the free slots, and nothing is fetched ahead before both times are known", () => {
  const scheduler = new Scheduler(3, 30_000);
  const poll = scheduler.nextCall(0);
  assert.deepEqual(asked(poll), { max: 3, ahead: 0 });
  assert.equal(scheduler.nextCall(0), undefined);

  const [a] = scheduler.onResponse(poll, envelopes("a"), 1);
  assert.deepEqual(asked(scheduler.nextCall(1)), { max: 2, ahead: 0 });
  scheduler.onHandlerEnd(a.lease, DONE, 1);
  const report = scheduler.nextCall(2);
  assert.deepEqual([asked(report), reported(report)], [{ max: 1, ahead: 0 }, ["ack a"]]);
});

test("no call is made while all slots are taken", () => {
  assert.equal(running().scheduler.nextCall(0), undefined);
});

for (const [times, ahead] of [
  [{ handlerMs: 1, roundTripMs: 4 }, 8],
  [{ handlerMs: 10, roundTripMs: 4 }, 0],
  [{ handlerMs: 50, roundTripMs: 900 }, 4],
  [{ handlerMs: 101, roundTripMs: 900 }, 0],
  [{ handlerMs: 0, roundTripMs: 4 }, 1000],
]) {
  test(`with handlers of ${times.handlerMs} ms and a round trip of ${times.roundTripMs} ms, ${ahead} are fetched ahead`, () => {
    const { scheduler, a, end } = running(times);
    end(a);
    assert.deepEqual(asked(scheduler.nextCall(0)), { max: 1, ahead });
  });
}

test("waiting messages take free slots first, and count against those to fetch ahead", () => {
  const { scheduler, b, c, end } = waiting();
  assert.equal(scheduler.nextJob(1), undefined);

  end(b);
  assert.equal(scheduler.nextJob(1).lease.id, "d");
  assert.deepEqual(asked(scheduler.nextCall(1)), { max: 0, ahead: 7 });
  end(c);
  assert.equal(scheduler.nextJob(2).lease.id, "e");
  assert.deepEqual(asked(scheduler.nextCall(2)), { max: 0, ahead: 1 });
});

test("a third report waits for one of two, and no poll overtakes it", () => {
  const { scheduler, b, c, end } = waiting();
  end(b);
  const d = scheduler.nextJob(1);
  const first = scheduler.nextCall(1);
  end(c);
  scheduler.nextJob(1);
  scheduler.nextCall(1);

  end(d);
  assert.equal(scheduler.nextCall(1), undefined);
  scheduler.onResponse(first, [], 2);
  assert.deepEqual(reported(scheduler.nextCall(2)), ["ack d"]);
});

test("a poll does not take the slots from messages that are on their way", () => {
  const { scheduler, b, c, end } = waiting();
  end(b);
  const d = scheduler.nextJob(1);
  const slow = scheduler.nextCall(1);
  end(c);
  end(d);
  end(scheduler.nextJob(1));
  scheduler.onResponse(scheduler.nextCall(1), [], 2);

  assert.equal(scheduler.nextCall(2), undefined);
  scheduler.onResponse(slow, envelopes("f"), 3);
  assert.equal(scheduler.nextJob(3).lease.id, "f");
});

for (const [leaseMs, limitMs] of [
  [30_000, 500],
  [900, 300],
]) {
  test(`with a lease of ${leaseMs} ms, a message is released after ${limitMs} ms, and no more are fetched ahead`, () => {
    const { scheduler, b, c, end } = waiting({ leaseMs });
    assert.equal(scheduler.nextReleaseAt, limitMs);
    end(b);
    assert.equal(scheduler.nextJob(limitMs - 1).lease.id, "d");
    end(c);
    assert.equal(scheduler.nextJob(limitMs), undefined);

    const report = scheduler.nextCall(limitMs);
    assert.deepEqual(
      [asked(report), reported(report)],
      [{ max: 1, ahead: 0 }, ["ack b", "ack c", "release e"]],
    );
  });
}

test("a message that arrives again while it runs or waits runs once, under its new lease", () => {
  const { scheduler, b, c, end } = waiting();
  end(b);
  const d = scheduler.nextJob(1);
  const again = ["c", "e"].map((id) => ({ id, attempt: 2 }));
  assert.deepEqual(scheduler.onResponse(scheduler.nextCall(1), again, 2), []);

  end(c);
  end(d);
  const e = scheduler.nextJob(2);
  assert.deepEqual([e.lease.id, e.lease.attempt, scheduler.nextJob(2)], ["e", 2, undefined]);
  assert.equal(JSON.parse(scheduler.nextCall(2).results[0].json).attempt, 2);
});

test("a shutdown releases what waits or still arrives, and asks for nothing", () => {
  const { scheduler, b, c, end } = waiting();
  end(b);
  const d = scheduler.nextJob(1);
  const earlier = scheduler.nextCall(1);
  scheduler.stop();
  assert.deepEqual(scheduler.onResponse(earlier, envelopes("f"), 2), []);
  end(c);
  end(d);

  const last = scheduler.nextCall(2);
  assert.deepEqual(
    [asked(last), reported(last)],
    [{ max: 0, ahead: 0 }, ["release e", "release f", "ack c", "ack d"]],
  );
  assert.equal(scheduler.hasReportedAll, false);
  scheduler.onResponse(last, [], 3);
  assert.deepEqual([scheduler.hasReportedAll, scheduler.nextCall(3)], [true, undefined]);
});

test("the results of a failed call go first in the next one", () => {
  const { scheduler, a, b, end } = running();
  end(a);
  const failed = scheduler.nextCall(1);
  end(b);
  scheduler.onFailure(failed, { keepResults: true });

  const next = scheduler.nextCall(2);
  assert.deepEqual([next.max, reported(next)], [2, ["ack a", "ack b"]]);
});

test("a call has at most 512 KiB of results, and asks for no messages while results are left", () => {
  const scheduler = new Scheduler(10, 30_000);
  const jobs = scheduler.onResponse(scheduler.nextCall(0), envelopes(..."abcdefghij"), 0);
  for (const job of jobs) scheduler.onHandlerEnd(job.lease, JSON.stringify("語".repeat(21_000)), 1);

  const calls = [scheduler.nextCall(1), scheduler.nextCall(1)];
  assert.deepEqual(
    calls.map(({ results, max }) => [results.length, max]),
    [
      [8, 0],
      [2, 10],
    ],
  );
});

test("a call has at most 1,000 results", () => {
  const { scheduler, a, end } = running();
  end(a);
  const report = scheduler.nextCall(0);
  scheduler.stop();
  scheduler.onResponse(report, envelopes(...Array(1001).keys()), 1);
  assert.deepEqual(
    [scheduler.nextCall(1), scheduler.nextCall(1)].map(({ results }) => results.length),
    [1000, 1],
  );
});

test("a reply is reported as it is, unless it is not JSON", () => {
  const { scheduler, a, b, end } = running();
  end(a, "9007199254740993");
  end(b, "not JSON");
  assert.deepEqual(
    scheduler.nextCall(0).results.map(({ json }) => json),
    [
      '{"id":"a","attempt":1,"action":"ack","reply":9007199254740993}',
      '{"id":"b","attempt":1,"action":"ack","reply_dropped":true}',
    ],
  );
});
