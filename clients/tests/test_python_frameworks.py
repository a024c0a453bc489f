"""The services of docs/fastapi.md and docs/django.md, as their pages show them."""

import os
import re
import sys
from functools import partial

import pytest

import message_hub
from message_hub import schema
from message_hub.testing import deliver
from orms import async_url, django_settings, on_postgres, query, run_script
from support import ROOT, SECRET, Process, http, run

MANAGE = [sys.executable, "manage.py"]
SETTINGS = """
INSTALLED_APPS += ["message_hub.django", "billing"]
MIDDLEWARE += ["django.contrib.auth.middleware.LoginRequiredMiddleware"]
DATABASES = {{"default": {database}}}
"""


def save_files(page, folder):
    for name, code in re.findall(r"```python\n# (\S+)\n(.*?)```", (ROOT / page).read_text(), re.S):
        (folder / name).write_text(code)


def create_billing(folder, url):
    """Returns a function that runs a management command."""
    manage = partial(run, *MANAGE, cwd=folder)
    run(sys.executable, "-m", "django", "startproject", "project", folder)
    (folder / "billing").mkdir()
    (folder / "billing/__init__.py").touch()
    save_files("docs/django.md", folder)
    with (folder / "project/settings.py").open("a") as settings:
        settings.write(SETTINGS.format(database=django_settings(url) | {"ATOMIC_REQUESTS": True}))

    manage("makemigrations", "billing")
    manage("migrate")
    return manage


def serve(app, folder, **env):
    return Process([sys.executable, "-m", "uvicorn", "--port=0", app], folder, os.environ | env)


@pytest.fixture(autouse=True)
def secret(monkeypatch):
    monkeypatch.setenv("BILLING_SECRET", SECRET)


@on_postgres
def test_django_adopts_existing_tables_and_passes_the_test_of_its_page(database_url, tmp_path):
    run_script(database_url, f"{schema.sql('postgresql')} DROP TABLE hub_outgoing")
    query(database_url, "INSERT INTO hub_inbox (message_id) VALUES ('earlier')")

    manage = create_billing(tmp_path, database_url)

    assert manage("makemigrations", "--check") == "No changes detected"
    assert query(database_url, "SELECT message_id FROM hub_inbox UNION SELECT message FROM hub_outgoing") == [
        "earlier"
    ]
    assert "Found 1 test" in manage("test")


@pytest.mark.extended
@on_postgres
def test_fastapi_and_django_exchange_messages_by_push_and_by_pull(hub_server, database_url, tmp_path):
    billing, billing_url = hub_server.client("billing"), f"sqlite:///{tmp_path}/billing.db"
    create_billing(tmp_path, billing_url)
    save_files("docs/fastapi.md", tmp_path)

    def order(number):
        http.post(f"{shop_url}/orders", json={"order": number, "price": 60}).raise_for_status()
        hub_server.wait_until_idle(120)

    with serve("shop:app", tmp_path, SHOP_DATABASE=async_url(database_url)) as shop:
        shop_url = shop.expect(r"running on (\S+)")[1]
        hub_server.relay(async_url(database_url), sender="shop")
        hub_server.relay(billing_url, sender="billing")

        with serve("project.asgi:application", tmp_path) as web:
            url = web.expect(r"running on (\S+)")[1] + "/hub"
            assert http.post(f"{url}/messages", json={}).status_code == 401
            billing.register(url, signing_secret=SECRET)
            order(7)

        billing.call("DELETE", "/services/billing")
        billing.register(delivery={"mode": "pull"})
        with Process([*MANAGE, "consume", "billing.handlers.receiver"], tmp_path, os.environ) as worker:
            order(8)
            worker.terminate()
            shop.terminate()
            assert worker.wait(120) == 0
        shop.expect("Application shutdown complete")

    assert query(database_url, "SELECT invoice FROM orders ORDER BY id") == [1, 2]


def test_fastapi_passes_the_test_of_its_page(tmp_path, monkeypatch):
    save_files("docs/fastapi.md", tmp_path)
    monkeypatch.setenv("SHOP_DATABASE", "sqlite+aiosqlite:///test.db")

    assert "1 passed" in run(sys.executable, "-m", "pytest", cwd=tmp_path)


def test_the_saga_participant_of_the_manual_passes_the_test_of_its_compensation(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    text = (ROOT / "docs/python.md").read_text() + (ROOT / "docs/reference/python.md").read_text()
    blocks = re.findall(r"```python\n(.*?)```", text, re.S)
    names = vars(message_hub) | {"deliver": deliver}
    for marker in ("wallet.db", "def refund", "def test_a_refund"):
        [block] = [block for block in blocks if marker in block]
        exec(block, names)

    names["test_a_refund_undoes_its_charge"]()
