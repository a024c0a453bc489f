"""Processes, servers and waits for the tests that every SDK passes."""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
import uuid
from contextlib import contextmanager, suppress
from datetime import datetime, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from zoneinfo import ZoneInfo

import httpx
import psycopg
from standardwebhooks import Webhook

ROOT = Path(__file__).parents[2]
# .ci/clients has installed the built packages here.
PROJECT = Path(os.environ["HUB_PROJECT"])
PACKAGES = PROJECT / "packages"
# And its tools here.
CACHE = Path(os.environ["HUB_CACHE"])
SECRET = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNA"
OLD_SECRET = "whsec_YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4"
# A user's environment: without what .ci/clients has installed.
USER_ENV = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | {
    "PATH": os.pathsep.join(
        folder
        for folder in os.get_exec_path()
        if not folder.startswith((str(PROJECT), str(ROOT), str(CACHE)))
    ),
}
http = httpx.Client(timeout=120)


def until(condition, timeout=120):
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return value


def unique_name():
    return f"s{uuid.uuid4().hex[:12]}"


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def create_database(postgres, options=""):
    """The URL of a new database on the server of the fixture `postgres`."""
    name = unique_name()
    with psycopg.connect(postgres, autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name} {options}")
    return postgres.removesuffix("test") + name


class Process(subprocess.Popen):
    """A process group whose output goes to a file."""

    def __init__(self, command, folder, env):
        self.log = folder / f"{unique_name()}.log"
        with self.log.open("w") as log:
            super().__init__(command, cwd=folder, env=env, stdout=log, stderr=log, start_new_session=True)

    def output(self):
        return self.log.read_text(errors="replace")

    def expect(self, pattern, timeout=120):
        until(lambda: self.poll() is not None or re.search(pattern, self.output()), timeout)
        found = re.search(pattern, self.output())
        assert found, f"it ended without printing {pattern}"
        return found

    def __exit__(self, *error):
        with suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self.wait()
        print(self.output()[-5000:])


def program(name, variant, folder, **env):
    """Starts one of `programs`. `variant` is the language and the program's argument: `python:asgi`."""
    language, _, mode = variant.partition(":")
    if language == "go":
        # A data race ends the program, and so fails its test.
        env["GORACE"] = "halt_on_error=1 atexit_sleep_ms=0"
        return Process([PROJECT / f"go/bin/{name}", mode], folder, os.environ | env)

    runtime, suffix = (sys.executable, "py") if language == "python" else ("node", "mjs")
    return Process([runtime, PROJECT / f"programs/{name}.{suffix}", mode], folder, os.environ | env)


@contextmanager
def service(server, variant, folder, name=None, lease=60, **env):
    """Starts and registers the program `service`."""
    hub = server.client(name or unique_name())
    if "pull" in variant:
        hub.register(delivery={"mode": "pull"})
    env = {
        "SERVICE": hub.service,
        "SECRETS": f"{OLD_SECRET} {SECRET}",
        "LEASE": str(lease),
        **server.env,
        **env,
    }
    with program("service", variant, folder, **env) as process:
        process.name = hub.service
        if "pull" not in variant:
            port = process.expect(r"port (\d+)\n")[1]
            process.url = f"http://127.0.0.1:{port}/hub"
            instances = [{"id": "only", "url": process.url}]
            hub.register(instances=instances, signing_secret=SECRET, delivery={"timeout_ms": 60_000})
        yield process


@contextmanager
def http_server(handle):
    """Calls `handle(path, headers, body)`, and sends its status or response. `None` cuts the connection."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            headers = {
                name.lower(): value
                for name, value in self.headers.items()
                if name.lower() not in ("host", "content-length")
            }
            result = handle(self.path, headers, body)
            if isinstance(result, httpx.Response):
                self.send_response(result.status_code)
                self.send_header("Content-Type", result.headers.get("Content-Type", "text/plain"))
                self.end_headers()
                self.wfile.write(result.content)
            elif result:
                self.send_response(result)
                self.end_headers()

        def log_request(self, *_):
            """A request that ends after its test would write into the report."""

    class Server(ThreadingHTTPServer):
        request_queue_size = 128

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def record_delivery(server, message_type, content, body="envelope", **options):
    """The headers and the body with which the hub delivers a publication."""
    calls = []
    with http_server(lambda _, *call: calls.append(call) or 204) as url:
        hub = server.client(unique_name())
        hub.register(url, signing_secret=SECRET, delivery={"body": body})
        topic = f"{hub.service}.events"
        hub.create_topic(topic)
        hub.subscribe(topic)
        hub.publish(topic, message_type, content, **options)
        return until(lambda: calls)[0]


def signed(message_id, body):
    now = datetime.now(timezone.utc)
    return {
        "webhook-id": message_id,
        "webhook-timestamp": str(int(now.timestamp())),
        "webhook-signature": Webhook(SECRET).sign(message_id, now, body),
    }


def push(process, message_type, content, **fields):
    """Delivers a message to the program `service`, in place of the hub."""
    envelope = {
        "id": str(uuid.uuid4()),
        "message_type": message_type,
        "content": content,
        "sender_service": "tester",
        "target_service": process.name,
        "metadata": {},
        "created_at": datetime.now(timezone.utc).isoformat(),
        "attempt": 1,
        **fields,
    }
    body = json.dumps(envelope)
    return http.post(f"{process.url}/messages", headers=signed(envelope["id"], body), content=body)


def assert_sees_its_schedule(hub, target):
    message = {"target_service": target, "message_type": "describe", "content": None, "keep_reply": True}
    hub.set_schedule(
        target, cron="@yearly", time_zone=ZoneInfo("Asia/Kolkata"), enabled=False, message=message
    )
    message_id = hub.call("POST", f"/schedules/{target}/run")["message_id"]
    stored = hub.call("GET", f"/messages/{message_id}?wait=60")
    seen = stored["reply"]["body"]["schedule"]
    assert seen["name"] == target
    assert datetime.fromisoformat(seen["scheduled_at"]) == datetime.fromisoformat(
        stored["schedule"]["scheduled_at"]
    )


def message_leader(hub, data):
    """The URL and the process id of the node that leads the messages."""
    leader = until(lambda: hub.call("GET", "/cluster")["groups"]["messages"].get("leader"))
    nodes = [json.loads(path.read_text()) for path in data.glob("*/endpoints.json")]
    [node] = [
        node
        for node in nodes
        if http.get(f"{node['rest_url'].rstrip('/')}/health").json()["node_id"] == leader
    ]
    return node["rest_url"], node["pid"]


def kill(pid):
    os.kill(pid, signal.SIGKILL)
    until(lambda: not Path(f"/proc/{pid}").exists())


def effects(db):
    return sorted(name for (name,) in db.execute("SELECT name FROM effects"))


def ended(hub, message_id):
    """A message, once it is no longer open."""

    def read():
        message = hub.call("GET", f"/messages/{message_id}?wait=20")
        return message["status"] not in ("held", "pending", "retrying", "delivering") and message

    return until(read)


def statuses(hub, target):
    return [message["status"] for message in hub.call("GET", f"/messages?target_service={target}")["items"]]


def pull_service(server):
    hub = server.client(unique_name())
    hub.register(delivery={"mode": "pull"})
    return hub


def peak_megabytes(pid):
    return int(re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())[1]) * 1024 / 1e6
