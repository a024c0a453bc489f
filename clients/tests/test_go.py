"""The code of docs/go.md."""

import json
import os
import re
import shutil
from datetime import datetime, timedelta, timezone

import psycopg
import pytest
from standardwebhooks import Webhook

from support import OLD_SECRET, PROJECT, ROOT, SECRET, Process, ended, http, run


@pytest.fixture(scope="module")
def module(tmp_path_factory):
    folder = tmp_path_factory.mktemp("go")
    for block in re.findall(r"```go\n(.*?)```", (ROOT / "docs/go.md").read_text(), re.S):
        (folder / block.split()[1]).write_text(block.replace(":3000", ":0"))
    shutil.copy(PROJECT / "programs/send_test.go", folder)
    run("go", "mod", "init", "mail", cwd=folder)
    return folder


@pytest.fixture(scope="module")
def receiver(server, module):
    run("go", "build", cwd=module)
    with Process([module / "mail"], module, os.environ | {"MAIL_SECRET": SECRET}) as process:
        address = process.expect(r"listening on (\S+)\n")[1]
        process.url = f"http://{address}/hub"
        server.client("mail").register(process.url, signing_secret=SECRET)
        yield process


def test_the_code_passes_gofmt_and_vet(module):
    assert run("gofmt", "-d", module) == ""
    run("go", "vet", cwd=module)


def test_the_receiver_takes_only_a_fresh_signature_of_the_same_body(receiver):
    def status(*secrets, minutes=0, body="{}"):
        time = datetime.now(timezone.utc) + timedelta(minutes=minutes)
        headers = {
            "webhook-id": "1",
            "webhook-timestamp": str(int(time.timestamp())),
            "webhook-signature": " ".join(Webhook(secret).sign("1", time, "{}") for secret in secrets),
        }
        return http.post(f"{receiver.url}/messages", headers=headers, content=body).status_code

    assert status(SECRET) == status(OLD_SECRET, SECRET) == 204
    assert status() == status(OLD_SECRET) == status(SECRET, body="{ }") == 401
    assert status(SECRET, minutes=-6) == status(SECRET, minutes=6) == 401


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
def test_the_insert_reaches_the_receiver(server, hub, module, receiver, database):
    db, env = database
    db.execute(server.run("relay", "--database", env["POSTGRES"], "--print-schema"))
    sql, values = json.loads(run("go", "test", cwd=module).splitlines()[0])
    psycopg.RawCursor(db).execute(sql, values)

    server.relay(env["POSTGRES"])
    message_id = receiver.expect(r'(\S+): welcome "Zoë"')[1]
    assert ended(hub, message_id)["status"] == "delivered"
