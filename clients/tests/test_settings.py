"""What a worker's set-up and `update_service` do to the values of other owners, in every SDK."""

import json
from typing import get_type_hints

import pytest

from message_hub import ServiceSettings
from message_hub.types import ServiceSettingsInput
from support import program, unique_name


class Service:
    """Each call is a new process, like a worker that restarts. It returns what the process has printed."""

    def __init__(self, server, variant, folder):
        self.server, self.variant, self.folder = server, variant, folder
        self.name = unique_name()

    def register(self, **settings):
        return self._call("register", {"delivery": {"mode": "pull"}, **settings})

    def update(self, **settings):
        return self._call("update", settings)

    def subscribe_to_all_types(self):
        return self._call("subscribe", {"message_types": ["*"]})

    def set_schedule(self, **schedule):
        return self._call("schedule", schedule)

    def read(self):
        return self.server.client("tester").call("GET", f"/services/{self.name}")

    def _call(self, action, settings):
        env = {"ACTION": action, "SERVICE": self.name, "SETTINGS": json.dumps(settings), **self.server.env}
        with program("configure", self.variant, self.folder, **env) as process:
            assert process.wait(120) == 0
            return process.output()


@pytest.fixture(params=["python:sync", "python:async", "node", "go"])
def worker(request, server, tmp_path):
    return Service(server, request.param, tmp_path)


def test_an_operators_limit_and_a_manifests_retries_survive_a_restart(server, worker, tmp_path):
    worker.register(tags=["first-start"])
    manifest = {"label": worker.name, "services": {worker.name: {"retry": {"max_retries": 3}}}}
    (tmp_path / "hub.yaml").write_text(json.dumps(manifest))
    server.run("apply", "-f", tmp_path / "hub.yaml")
    server.run("services", "limit", worker.name, "--max-concurrency=2")

    worker.register()

    service = worker.read()
    assert service["tags"] == [], "the restart has not replaced the first registration"
    assert service["delivery"]["max_concurrency"] == 2
    assert service["retry"]["max_retries"] == 3


def test_a_registration_logs_one_warning_for_a_value_that_is_overridden(hub, worker):
    assert worker.register(retry={"max_retries": 7}) == ""
    hub.update_service(worker.name, retry={"max_retries": 1})

    [line] = worker.register(retry={"max_retries": 7}).splitlines()

    assert "WARN" in line
    assert worker.name in line
    assert "`retry.max_retries` does not apply as given: an operator overrides it" in line


@pytest.mark.extended
def test_a_manifests_filter_and_time_survive_a_restart_which_logs_warnings(server, hub, worker, tmp_path):
    name, topic = worker.name, f"{worker.name}-events"
    message = {"sender_service": name, "target_service": name, "message_type": "tick", "content": 1}
    manifest = {
        "label": name,
        "topics": [topic],
        "services": {
            name: {"delivery": {"mode": "pull"}, "subscriptions": {topic: {"message_types": ["a"]}}}
        },
        "schedules": {name: {"cron": "@yearly", "message": message}},
    }
    (tmp_path / "hub.yaml").write_text(json.dumps(manifest))
    server.run("apply", "-f", tmp_path / "hub.yaml")

    assert "`message_types` does not apply as given: a manifest" in worker.subscribe_to_all_types()
    assert hub.call("GET", f"/topics/{topic}")["subscriptions"][0]["message_types"] == ["a"]

    # Go sets schedules with `Call`.
    if worker.variant != "go":
        assert "`timing` does not apply as given" in worker.set_schedule(cron="@daily", message=message)
        assert hub.call("GET", f"/schedules/{name}")["cron"] == "@yearly"


def test_an_update_logs_the_warnings_of_the_hub(server, worker):
    server.client(worker.name).register(delivery={"mode": "pull"})

    assert "`delivery.path` has no effect in the mode `pull`" in worker.update(delivery={"path": "/in"})


def test_null_gives_a_setting_back_and_what_is_left_out_stays(server, hub, worker):
    server.client(worker.name).register(delivery={"mode": "pull"}, retry={"max_retries": 7})
    hub.update_service(worker.name, retry={"max_retries": 1, "base_ms": 5}, tags=["blue"], version="2")

    worker.update(retry={"max_retries": None, "cap_ms": 50}, version=None)

    service = worker.read()
    assert service["retry"]["max_retries"] == 7
    assert service["owners"] == {
        "delivery.mode": "registration",
        "retry.max_retries": "registration",
        "retry.base_ms": "operator",
        "retry.cap_ms": "operator",
        "tags": "operator",
    }


def test_an_invalid_update_is_refused_with_its_field_and_changes_nothing(server, worker):
    server.client(worker.name).register(delivery={"mode": "pull"})
    before = worker.read()

    output = worker.update(tags=["blue"], retry={"max_retries": 101})

    assert output.strip() == "refused: /retry/max_retries"
    assert worker.read() == before


def test_the_type_of_pythons_register_has_every_setting():
    assert get_type_hints(ServiceSettingsInput).keys() <= get_type_hints(ServiceSettings).keys()
