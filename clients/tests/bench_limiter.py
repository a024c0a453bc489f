"""Measures flow control against real servers: `python bench_limiter.py SUBJECT [SETTING...]`.

- `long`: how long 500 calls of 2 to 60 s wait for Node.js, in a first burst and in a second one.
- `minimum`: the same for one burst, with a `min_concurrency` of 500.
- `gunicorn`: the timeouts of a burst for four workers, and of one for a single worker after an idle time.
"""

import re
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import httpx

from relays import node
from support import Process, until

LONG_CALLS = 500
LONG_TIMEOUT_SECONDS = 120
# Longer than the time after which slow start begins again: a minute plus the timeout.
LONG_IDLE_SECONDS = 190
GUNICORN_IDLE_SECONDS = 80

NODE_SERVER = """
const server = require("node:http").createServer((request, response) => {
  console.log("began", Date.now() / 1000);
  request.resume();
  setTimeout(() => { response.end(); console.log("ended"); }, 2000 + Math.random() * 58000);
});
server.listen(0, "127.0.0.1", 4096, () => console.log(`http://127.0.0.1:${server.address().port}`));
"""
WSGI_APP = """
import time

def app(environ, start_response):
    environ["wsgi.input"].read()
    time.sleep(1)
    start_response("200 OK", [])
    return []
"""

subject, settings = sys.argv[1], sys.argv[2:]


def call(method, path, body=None):
    response = http.request(method, f"/api/v1/{path}", json=body)
    assert response.is_success, response.text
    return response.json()


def burst(count):
    message = {"sender_service": "shop", "target_service": "target", "message_type": "t", "content": 1}
    call("POST", "messages/batch", {"messages": [message] * count})


def attempts(outcome):
    pattern = rf'^hub_service_attempts_total\{{.*outcome="{outcome}".*\}} (\d+)'
    return sum(map(int, re.findall(pattern, http.get("/metrics").text, re.MULTILINE)))


def start(stack, *command):
    server = stack.enter_context(Process(command, folder, None))
    return server, server.expect(r"http://127\.0\.0\.1:\d+")[0]


def bench_long(stack, bursts, **delivery):
    server, url = start(stack, "node", "-e", NODE_SERVER)
    delivery["timeout_ms"] = LONG_TIMEOUT_SECONDS * 1000
    call("POST", "services/register", {"name": "target", "url": url, "delivery": delivery})

    for number in range(1, bursts + 1):
        if number > 1:
            time.sleep(LONG_IDLE_SECONDS)
        sent_at, total = time.time(), number * LONG_CALLS
        burst(LONG_CALLS)
        until(lambda total=total: server.output().count("ended") >= total, 3600)

        began = re.findall(r"began (\S+)", server.output())[-LONG_CALLS:]
        waits = [float(at) - sent_at for at in began]
        print(f"burst {number}: half began in {statistics.median(waits):.1f} s, all in {max(waits):.1f} s")
    server.log.write_text("")


def bench_gunicorn():
    (folder / "slow.py").write_text(WSGI_APP)
    address = "127.0.0.1:0"

    for workers, count in ((4, 200), (1, 50)):
        with ExitStack() as running:
            command = ["-m", "gunicorn", f"--workers={workers}", f"--bind={address}", "slow:app"]
            _, url = start(running, sys.executable, *command)
            if workers == 4:
                address = url.removeprefix("http://")
                call("POST", "services/register", {"name": "target", "url": url})
            else:
                time.sleep(GUNICORN_IDLE_SECONDS)

            sent_at, total = time.monotonic(), attempts("delivered") + count
            burst(count)
            until(lambda total=total: attempts("delivered") >= total, 600)
            used = count / workers / (time.monotonic() - sent_at)
            print(f"{workers} workers: {used:.0%} of their capacity, {attempts('no_answer')} timeouts")


with ExitStack() as stack:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    hub = stack.enter_context(node(folder, "targets.allowed=127.0.0.0/8", *settings))
    http = httpx.Client(base_url=hub.env["MESSAGE_HUB_URL"], timeout=60)
    if subject == "long":
        bench_long(stack, 2)
    elif subject == "minimum":
        bench_long(stack, 1, min_concurrency=LONG_CALLS)
    else:
        bench_gunicorn()
