"""The code of docs/java.md."""

import os
import re
import shutil
import sqlite3
from contextlib import closing
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
from standardwebhooks import Webhook

from support import OLD_SECRET, ROOT, SECRET, Process, ended, http, http_server, pull_service, run, statuses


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
