"""The code of docs/java.md."""

import json
import os
import re
import shutil
import signal
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path

import httpx
import pytest
from standardwebhooks import Webhook

from postgres_server import hash_password_fully, postgres_server
from support import (
    OLD_SECRET,
    ROOT,
    SECRET,
    Process,
    effects,
    ended,
    http,
    http_server,
    pull_service,
    run,
    statuses,
    unique_name,
    until,
)


@pytest.fixture(scope="module")
def classpath(tmp_path_factory, libraries):
    folder = tmp_path_factory.mktemp("java")
    for block in re.findall(r"```java\n(.*?)```", (ROOT / "docs/java.md").read_text(), re.S):
        (folder / block.split()[1]).write_text(block.replace(", 3000)", ", 0)"))
    shutil.copy(Path(__file__).with_name("SignUp.java"), folder)

    classpath = f"{folder}:{libraries}/usr/share/java/*"
    run("javac", "-Xlint:all,-serial,-path", "-Werror", "-cp", classpath, *folder.iterdir())
    return classpath


@pytest.fixture
def env(server, classpath):
    return (
        os.environ
        | server.env
        | {"CLASSPATH": classpath, "MAIL_SECRET": f"whsec_{SECRET}", "LC_ALL": "C.UTF-8"}
    )


@pytest.fixture
def hub(server):
    return server.client("tester")


@pytest.fixture
def receiver(server, env, tmp_path):
    with Process(["java", "Receive"], tmp_path, env) as process:
        port = process.expect(r"port (\d+)\n")[1]
        process.url = f"http://127.0.0.1:{port}/hub"
        server.client("mail").register(process.url, signing_secret=SECRET)
        yield process


def test_a_send_goes_to_the_next_node_and_is_stored_once_although_its_response_is_lost(server, hub, env):
    target = pull_service(server).service
    stored = []

    def lose_response(path, headers, body):
        stored.append(http.post(server.url + path, headers=headers, content=body).json()["id"])

    with http_server(lose_response) as broken, http_server(lambda *_: 503) as busy:
        message_id = run(
            "java", "Send", target, env=env | {"MESSAGE_HUB_URL": f"{broken},{busy},{server.url}"}
        )

    assert stored == [message_id]
    assert statuses(hub, target) == ["pending"]


def test_a_refused_send_fails_at_once(env, tmp_path):
    with Process(["java", "Send", "nobody"], tmp_path, env) as sender:
        sender.expect(r"Refused: .*HUB-\d+", timeout=30)


def test_the_receiver_takes_only_a_fresh_signature_of_the_same_body(receiver):
    def status(*secrets, minutes=0, body='{"id": "1", "content": {"name": "Ada"}}', added=""):
        time = datetime.now(timezone.utc) + timedelta(minutes=minutes)
        headers = {
            "webhook-id": "1",
            "webhook-timestamp": str(int(time.timestamp())),
            "webhook-signature": " ".join(Webhook(secret).sign("1", time, body) for secret in secrets),
        }
        return http.post(f"{receiver.url}/messages", headers=headers, content=body + added).status_code

    assert status(SECRET) == status(OLD_SECRET, SECRET) == 204
    assert status() == status(OLD_SECRET) == status(SECRET, added=" ") == 401
    assert status(SECRET, minutes=-6) == status(SECRET, minutes=6) == 401
    assert http.post(f"{receiver.url}/messages").status_code == 401
    assert status(SECRET, body='{"content": {}}') == 500, "the handler throws"


def test_the_consumer_nacks_a_failure_and_goes_on(server, hub, env, tmp_path):
    target = pull_service(server).service

    with Process(["java", "Consume", target], tmp_path, env) as consumer:
        failed = ended(hub, hub.send(target, "welcome", {}, max_retries=0))
        assert failed["status"] == "dead_letter"
        assert "IllegalArgumentException" in str(failed)

        message_id = run("java", "Send", target, env=env)
        assert ended(hub, message_id)["status"] == "delivered"
        assert f"{message_id}: welcome, Ada" in consumer.output()


def test_the_consumer_stays_with_the_node_that_responds(server, hub, env, tmp_path):
    target = pull_service(server).service
    calls = []

    with http_server(lambda *_: calls.append(1) or 503) as down:
        env["MESSAGE_HUB_URL"] = f"{down},{server.url}"
        with Process(["java", "Consume", target], tmp_path, env):
            for _ in range(5):
                assert ended(hub, hub.send(target, "welcome", {"name": "Ada"}))["status"] == "delivered"

    assert len(calls) == 1


@pytest.fixture(scope="module")
def java(tmp_path_factory, classpath, libraries):
    """The command that runs the page's programs with the handler of Mail.java."""
    folder = tmp_path_factory.mktemp("handler")
    run("javac", "-cp", classpath, "-d", folder, Path(__file__).with_name("Mail.java"))
    [native] = libraries.glob("usr/lib/*/jni")
    return ["java", f"-Djava.library.path={native}", "-cp", f"{folder}:{classpath}"]


@pytest.fixture(params=["sqlite", "postgres"])
def db(request, env, tmp_path):
    """Also names the database in `env`."""
    [schema] = re.findall(r"```sql\n(.*?)```", (ROOT / "docs/java.md").read_text(), re.S)

    with ExitStack() as stack:
        if request.param == "sqlite":
            db = sqlite3.connect(tmp_path / "steps.db", timeout=30, isolation_level=None)
            env["DATABASE"] = f"jdbc:sqlite:{tmp_path}/steps.db"
        else:
            db = stack.enter_context(postgres_server()).connect()
            hash_password_fully(db)
            env["DATABASE"] = f"jdbc:postgresql://127.0.0.1:{db.info.port}/test?user=test&password=test"
        stack.enter_context(closing(db))
        db.execute(schema)
        db.execute("CREATE TABLE effects (name TEXT)")
        yield db


def push(port, **fields):
    message_id, now = unique_name(), datetime.now(timezone.utc)
    body = json.dumps({"id": message_id, **fields})
    headers = {
        "webhook-id": message_id,
        "webhook-timestamp": str(int(now.timestamp())),
        "webhook-signature": Webhook(SECRET).sign(message_id, now, body),
    }
    return http.post(f"http://127.0.0.1:{port}/hub/messages", headers=headers, content=body).status_code


def test_a_step_takes_effect_once_in_whatever_order_its_messages_arrive(java, env, db, tmp_path):
    def post(phase, saga, content="ok"):
        db.execute("DELETE FROM effects")
        return push(port, content=content, saga={"id": saga, "step": "pay", "phase": phase}), effects(db)

    act, compensate = partial(post, "action"), partial(post, "compensation")
    with Process([*java, "Receive"], tmp_path, env) as receiver:
        port = receiver.expect(r"port (\d+)\n")[1]

        assert act("repeated", "fail") == (500, [])
        assert act("repeated") == (204, ["action"])
        assert act("repeated") == (204, [])
        assert compensate("repeated", "fail") == (500, [])
        assert compensate("repeated") == (204, ["compensation"])
        assert compensate("repeated") == (204, [])
        assert act("repeated") == (422, [])

        assert compensate("overtaken") == (204, [])
        assert act("overtaken") == (422, [])

        assert act("refused", "refuse") == (422, [])
        assert act("refused") == (422, [])
        assert compensate("refused") == (204, [])


@pytest.mark.parametrize("db", ["sqlite"], indirect=True)
def test_a_step_that_the_consumer_rejects_makes_its_saga_compensate(server, hub, java, env, db, tmp_path):
    target = pull_service(server).service

    def step(content):
        message = {"message_type": "step", "content": content}
        return {"name": content, "target_service": target, "action": message, "compensation": message}

    with Process([*java, "Consume", target], tmp_path, env):
        saga = hub.wait_for_saga(hub.start_saga([step("pay"), step("refuse")]), timeout=120)

    assert (saga["status"], saga["cause"]) == ("compensated", "rejected")
    assert effects(db) == ["action", "compensation"]


def test_a_consumer_that_is_stopped_acks_its_message_and_takes_no_other(server, hub, java, env, tmp_path):
    target = pull_service(server).service
    hub.send(target, "job", "done")

    with Process([*java, "Consume", target], tmp_path, env) as consumer:
        consumer.expect("started")
        consumer.terminate()
        consumer.expect("stopping")
        hub.send(target, "job", "done")
        (tmp_path / "done").touch()
        assert consumer.wait(60) == 128 + signal.SIGTERM

    assert sorted(statuses(hub, target)) == ["delivered", "pending"]


def test_a_receiver_that_is_stopped_finishes_its_call_and_takes_no_other(java, env, tmp_path):
    def is_refusing():
        try:
            http.post(f"http://127.0.0.1:{port}/hub/messages")
        except httpx.TransportError:
            return True
        return False

    with ThreadPoolExecutor() as threads, Process([*java, "Receive"], tmp_path, env) as receiver:
        port = receiver.expect(r"port (\d+)\n")[1]
        running = threads.submit(push, port, content="done")
        receiver.expect("started")

        receiver.terminate()
        until(is_refusing)
        (tmp_path / "done").touch()

        assert running.result() == 204
        assert receiver.wait(60) == 128 + signal.SIGTERM


def test_only_a_committed_insert_reaches_the_receiver(server, hub, env, receiver, libraries, tmp_path):
    path = tmp_path / "shop.db"
    with closing(sqlite3.connect(path)) as db:
        db.executescript(server.run("relay", "--database", path, "--print-schema"))
    [native] = libraries.glob("usr/lib/*/jni")
    run("java", f"-Djava.library.path={native}", "SignUp", f"jdbc:sqlite:{path}", env=env)

    server.relay(path)
    server.wait_until_idle()
    assert statuses(hub, "mail") == ["delivered"]
    assert "welcome, Zoë" in receiver.output()
