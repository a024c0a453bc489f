"""Results of a handler that stand for failed or unfinished work."""

import asyncio
from concurrent.futures import Future, wait

import pytest

from message_hub import Receiver, Reject, ReplyError, Retry
from message_hub.testing import deliver


def run(handler):
    receiver = Receiver()
    receiver.on("job")(handler)
    return deliver(receiver, "job", None)


@pytest.mark.parametrize("result", [Retry, Reject, KeyError])
def test_a_returned_class_of_errors_is_a_failure(result):
    with pytest.raises(TypeError, match="returned the class"):
        run(lambda _: result)


def test_a_failed_task_in_the_result_of_wait_is_a_failure():
    async def look_up(key):
        return {"known": 1}[key]

    async def job(message):
        return await asyncio.wait([asyncio.create_task(look_up(key)) for key in ("known", "unknown")])

    with pytest.raises(KeyError, match="unknown"):
        run(job)


def test_the_result_of_wait_is_a_failure_until_its_futures_have_succeeded():
    future, cancelled = Future(), Future()
    cancelled.cancel()

    for unfinished in (future, cancelled):
        with pytest.raises(TypeError, match="has not run to its end"):
            run(lambda _, unfinished=unfinished: wait([unfinished], timeout=0))

    future.set_result(1)
    with pytest.raises(ReplyError, match="is done, but its reply"):
        run(lambda _: wait([future]))
