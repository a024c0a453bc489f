"""Retries and errors, without a network."""

import pickle

import pytest

from message_hub import NotAcceptedError, RolledBackError, UnknownOutcomeError
from message_hub._calls import Call
from message_hub._config import Config
from message_hub._failover import Failover
from message_hub._wire import NoResponseError, NotSentError, Response


def start(url="a,b"):
    return Failover(Config.load(url, "token", 600, None), Call("POST", "/messages", {"n": 1}, "key"))


def problem(status, code="HUB-1000", **fields):
    return Response(status, {"status": status, "code": code, "detail": "why", **fields})


def test_each_node_gets_the_same_request_and_a_round_ends_with_the_longest_retry_after():
    failover = start()
    first = failover.request()
    assert failover.on_response(Response.parse(429, {"Retry-After": "7"}, b"")) == 0
    second = failover.request()
    assert failover.on_response(problem(503, retry_after_ms=1000)) == 7
    assert [request.node for request in (first, second, failover.request())] == [
        "http://a",
        "http://b",
        "http://a",
    ]
    assert (first.body, first.headers["Idempotency-Key"]) == (
        second.body,
        second.headers["Idempotency-Key"],
    )


def test_an_atomic_batch_for_a_full_backlog_is_retried():
    assert start("a").on_response(problem(422, "HUB-1209", retry_after_ms=5000)) == 5


def test_a_token_whose_key_the_hub_has_not_fetched_yet_is_retried():
    response = problem(503, "HUB-1106")._replace(retry_after=3)
    assert start("a").on_response(response) == 3


def test_a_retry_after_beyond_the_timeout_fails_at_once():
    with pytest.raises(NotAcceptedError):
        start("a").on_response(problem(429, retry_after_ms=601_000))


@pytest.mark.parametrize(
    ("first", "last", "expected"),
    [
        (NotSentError("refused"), problem(401), NotAcceptedError),
        (problem(503), problem(401), NotAcceptedError),
        (problem(429), Response.parse(200, {}, b"<p>sign in"), NotAcceptedError),
        (NoResponseError("timed out"), problem(401), UnknownOutcomeError),
        (problem(504), problem(401), UnknownOutcomeError),
        (problem(409, "HUB-1205"), problem(401), UnknownOutcomeError),
        (Response.parse(503, {}, b"from a proxy"), problem(401), UnknownOutcomeError),
        (problem(504), problem(409, "HUB-1612"), RolledBackError),
    ],
)
def test_an_error_says_whether_any_attempt_may_have_succeeded(first, last, expected):
    failover = start()
    (failover.on_error if isinstance(first, Exception) else failover.on_response)(first)
    with pytest.raises(expected) as failure:
        failover.on_response(last)
    assert vars(pickle.loads(pickle.dumps(failure.value))) == vars(failure.value)


def test_addresses_and_tokens_work_as_people_paste_them():
    config = Config.load('"hub-1:8200/, https://user:password@hub-2/api/v1"\r\n', "'Bearer abc'\n", 1, None)
    assert config.urls == ["http://hub-1:8200", "https://hub-2"]
    assert config.authorization(config.urls[0]) == {"Authorization": "Bearer abc"}


@pytest.mark.parametrize("path", ["/services/a/test", "/cluster/transfer-leader"])
def test_a_call_whose_key_the_hub_does_not_remember_is_not_repeated_once_it_may_have_taken_effect(path):
    failover = Failover(Config.load("a,b", "token", 600, None), Call("POST", path, {}))
    assert failover.on_response(problem(503)) == 0
    with pytest.raises(UnknownOutcomeError):
        failover.on_response(problem(504))
