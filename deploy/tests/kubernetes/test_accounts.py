"""Pods that have no token but that of their service account."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

import pytest
import yaml

from namespace import Manifest, eventually
from release import NAME, Release, manual
from support import ROOT, documented

pytestmark = pytest.mark.parametrize("store", ["builtin"])

SECTION = "A pod with its service account"
TOKEN_FILE = "/var/run/hub/token"
# The lifetime in the manual. Kubernetes allows no shorter one.
TOKEN_SECONDS = 600
USER = 65532


def example(hub: Release, block: int) -> Manifest:
    """YAML of the manual, moved to the test's namespace."""
    text = documented(SECTION, "kubernetes", "yaml")[block]
    name = hub.namespace.name
    return dict(yaml.safe_load(text.replace(":shop:", f":{name}:").replace(".default.svc:", f".{name}.svc:")))


def trusting_values(hub: Release) -> Manifest:
    return example(hub, 0) | {"serviceAccountIssuer": hub.shell(manual(SECTION)).strip()}


def start_as(hub: Release, account: str, *containers: Manifest) -> None:
    """Starts the manual's pod under a new account of the same name, with these variants of its container."""
    spec = example(hub, 1)
    (common,) = spec["containers"]
    spec |= {"serviceAccountName": account, "containers": [common | container for container in containers]}

    hub.shell(f"kubectl create serviceaccount {account}")
    hub.namespace.start_pod_from(account, USER, spec)


def start_orders(hub: Release) -> None:
    """Runs `orders.py` and a relay in the pod `orders`."""
    script = "until [ -e /data/start ]; do sleep 1; done; exec python3 /data/app/orders.py"
    python = os.environ.get("PYTHON_IMAGE", "python:3.13-slim")
    worker = {"name": "worker", "image": python, "command": ["sh", "-c", script]}
    relay = {"name": "relay", "image": hub.image, "args": ["relay", "--database=/data/orders.db"]}
    start_as(hub, "orders", worker, relay)

    app = hub.namespace.folder / "app"
    shutil.copytree(os.environ["HUB_TEST_LIBRARIES"], app)
    shutil.copytree(ROOT / "clients/python/src/message_hub", app / "message_hub")
    shutil.copy(Path(__file__).with_name("orders.py"), app)

    hub.shell("kubectl cp -c worker app orders:/data/app")
    schema = "message-hub relay --database /data/orders.db --print-schema > /data/schema.sql"
    hub.shell(f"kubectl exec orders -c relay -- sh -c '{schema} && touch /data/start'")


def test_a_worker_and_a_relay_outlast_their_first_token(release: Release) -> None:
    def in_pod(command: str) -> str:
        return release.shell(f"kubectl exec orders -c relay -- {command}")

    def numbers(event: str) -> set[int]:
        log = release.shell("kubectl logs orders -c worker")
        return {int(number) for number in re.findall(rf"^{event} (\d+)$", log, re.M)}

    def answer_to_first_token() -> str:
        return in_pod("env MESSAGE_HUB_TOKEN_FILE=/data/first-token message-hub whoami 2>&1 || true")

    release.set_values(**trusting_values(release))
    release.install()
    start_orders(release)

    in_pod(f"cp -L {TOKEN_FILE} /data/first-token")
    assert "messages:receive" in answer_to_first_token()
    eventually("messages arrive", lambda: numbers("received"))

    eventually("the first token expires", lambda: "HUB-1103" in answer_to_first_token(), 2 * TOKEN_SECONDS)
    assert in_pod(f"sha256sum {TOKEN_FILE}").split()[0] != in_pod("sha256sum /data/first-token").split()[0]

    later = max(numbers("written")) + 20
    eventually("rows from after the expiry arrive", lambda: later in numbers("received"))

    in_pod("touch /data/stop")
    eventually("the writes end", lambda: numbers("stopped"))
    eventually("every row arrives", lambda: numbers("received") == numbers("written"))
    print(f"{len(numbers('written'))} rows arrived")

    # All errors about tokens have such a code.
    assert "HUB-11" not in release.shell("kubectl logs orders --all-containers")
    for pod in [release.namespace.get("pod/orders"), *release.pods()]:
        for container in pod["status"]["containerStatuses"]:
            assert "running" in container["state"], container
            assert container["restartCount"] == 0, container


def test_an_upgrade_admits_only_the_granted_account_with_the_right_audience(release: Release) -> None:
    def call(account: str, command: str, token_file: str = TOKEN_FILE, expect: int = 0) -> str:
        in_pod = f"kubectl exec {account} -- env MESSAGE_HUB_TOKEN_FILE={token_file}"
        return release.shell(f"{in_pod} message-hub {command}", expect=expect)

    register = "services register orders --mode pull"
    send = "messages send --sender orders --target orders --type order.placed --content 7"
    receive = "messages receive orders --wait 20s"

    release.install()
    for account in ("orders", "blog"):
        start_as(release, account, {"image": release.image, "command": ["sleep", "3600"]})
    assert "HUB-1102" in call("orders", register, expect=3)

    release.set_values(**trusting_values(release))
    assert "[0].scopes" in release.refused_upgrade("'settings.auth.grants[0].scopes[0]=messages:sned'")
    release.upgrade()
    assert "the keys of the issuer cluster can be used" in release.call("doctor")
    call("orders", register)
    call("orders", send)

    for command in (register, send, receive, "messages list", "services list"):
        assert "HUB-1104" in call("blog", command, expect=3)

    default_token = "/var/run/secrets/kubernetes.io/serviceaccount/token"
    assert "HUB-1102" in call("orders", receive, default_token, expect=3)

    assert "order.placed" in call("orders", receive)


def test_the_token_command_of_helm_status_works_with_an_audience(release: Release) -> None:
    auth = {"issuer": "https://hub.example.com", "audience": "production"}
    release.set_values(replicas=1, settings={"auth": auth})
    release.install()

    command = re.search(r"export MESSAGE_HUB_TOKEN=\$\(.*?\)", release.shell("helm status hub"), re.S)
    assert command
    env = release.namespace.env

    env["MESSAGE_HUB_TOKEN"] = release.shell(f"{command[0]}; echo $MESSAGE_HUB_TOKEN").strip()
    assert f"{NAME}-0" in release.call("cluster members")

    other = "token --service operator --scope cluster:admin --audience other"
    env["MESSAGE_HUB_TOKEN"] = release.call(other).strip()
    assert "HUB-1102" in release.call("cluster members", expect=3)
