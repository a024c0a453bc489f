"""Tokens, proxies and handlers that fail for a while."""

import socket

import pytest

from support import Process, ended, service, until

consumers = pytest.mark.parametrize("variant", ["python:pull", "node:pull", "go:pull"])

NGINX = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {{
        listen 127.0.0.1:{port} reuseport;
        if (-f {folder}/not-found) {{ return 404; }}
        location / {{ proxy_pass {hub}; }}
    }}
}}
"""


@pytest.fixture
def nginx(server, tmp_path):
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        (tmp_path / "nginx.conf").write_text(NGINX.format(port=port, folder=tmp_path, hub=server.url))
        with Process(["nginx", "-e", "stderr", "-p", tmp_path, "-c", "nginx.conf"], tmp_path, None):
            yield f"http://127.0.0.1:{port}"


@consumers
def test_a_consumer_outlasts_404_from_nginx_and_a_bad_token(server, hub, nginx, variant, tmp_path):
    faults = {"not-found": "responded with 404", "token-fails": "token failed", "token-expired": "HUB-11"}
    with service(server, variant, tmp_path, MESSAGE_HUB_URL=nginx) as consumer:
        assert hub.request(consumer.name, "echo", 1, timeout=120) == 1
        for fault, line in faults.items():
            (tmp_path / fault).touch()
            consumer.expect(line)
            (tmp_path / fault).unlink()
            assert hub.request(consumer.name, "echo", 1, timeout=120) == 1


@consumers
def test_work_is_acked_after_an_outage_that_outlasts_its_last_lease(server, hub, nginx, variant, tmp_path):
    with service(server, variant, tmp_path, lease=9, MESSAGE_HUB_URL=nginx) as consumer:
        sent = hub.send(consumer.name, "job", "done", max_retries=0)
        consumer.expect("started done")
        (tmp_path / "not-found").touch()
        (tmp_path / "done").touch()
        consumer.expect("cannot (ack|.*report results)")
        assert ended(hub, sent)["reason"] == "exhausted"

        (tmp_path / "not-found").unlink()
        until(lambda: ended(hub, sent)["status"] == "delivered")


@pytest.mark.parametrize(
    "variant",
    [
        "python:pull",
        "python:pull-async",
        "python:asgi",
        "python:wsgi",
        "node:pull",
        "node:express",
        "go:pull",
        "go:push",
    ],
)
def test_a_handler_that_times_out_has_failed_even_if_it_returns(server, hub, variant, tmp_path):
    with service(server, variant, tmp_path, TIMEOUT="2") as target:
        sent = hub.send(target.name, "job", "never", max_retries=0)
        assert ended(hub, sent)["reason"] == "exhausted"
        target.expect("is not done: the handler timed out")
        target.expect("left never")

        hub.call("POST", f"/dead-letters/{sent}/replay")
        until(lambda: target.output().count("started never") == 2)
