"""Measures `message-hub bridge`: `python bench_bridge.py BROKER_URL LENGTH...`, such as 10000 100000.

CONTENT_BYTES sets the size of each message.
"""

import json
import os
import re
import subprocess
import sys
import time
import uuid
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pika

from message_hub.testing import HubServer

CONTENT = "x" * int(os.environ.get("CONTENT_BYTES", "256"))
SEND_BATCH = min(1000, (4 << 20) // len(CONTENT))
RECEIVE_BATCH = 100
CLIENTS = 4
# The default limit of a service's backlog.
MAX_LENGTH = 100_000

url, lengths = sys.argv[1], [int(length) for length in sys.argv[2:]]
if max(lengths) > MAX_LENGTH:
    sys.exit(f"a length is at most {MAX_LENGTH}")

warnings.filterwarnings("ignore", "BlockingConnection is deprecated")
parameters = pika.URLParameters(url)
parameters.heartbeat = 0
channel = pika.BlockingConnection(parameters).channel()


def pull_service(server):
    hub = server.client("bench")
    hub.register(delivery={"mode": "pull"})
    return hub


def hub_rates(server, length):
    """How fast the hub accepts batches, and how fast it hands them out and takes their acks."""
    hub = pull_service(server)
    message = {"sender_service": "bench", "target_service": "bench", "message_type": "t", "content": CONTENT}

    def send(first):
        batch = {"messages": [message] * min(SEND_BATCH, length - first)}
        results = hub.call("POST", "/messages/batch?atomic=false", batch)["results"]
        return sum("id" in result for result in results)

    def consume(_):
        count = 0
        while messages := hub.call("POST", "/services/bench/receive", {"max": RECEIVE_BATCH})["messages"]:
            hub.call("POST", "/messages/ack", {"ids": [one["id"] for one in messages]})
            count += len(messages)
        return count

    def rate(work, parts):
        start = time.monotonic()
        with ThreadPoolExecutor(CLIENTS) as pool:
            return sum(pool.map(work, parts)) / (time.monotonic() - start)

    return rate(send, range(0, length, SEND_BATCH)), rate(consume, range(CLIENTS))


def queue_length(queue):
    return channel.queue_declare(queue, passive=True).method.message_count


def run_bridge(server, routes, length, arrived):
    """The bridge's rate and its peak memory."""
    file = server.folder / "bridge.json"
    file.write_text(json.dumps(routes))
    env = os.environ | server.env | {"MESSAGE_HUB_BRIDGE_BROKER": url}

    start = time.monotonic()
    with subprocess.Popen(["message-hub", "bridge", "--file", file], env=env) as bridge:
        try:
            while arrived() < length:
                assert bridge.poll() is None, "the bridge has ended"
                time.sleep(0.2)
            rate = length / (time.monotonic() - start)
            return rate, re.search(r"VmHWM:\s*(.*)", Path(f"/proc/{bridge.pid}/status").read_text())[1]
        finally:
            bridge.terminate()


def bridge_results(server, length):
    """Moves a full queue to the hub, and back."""
    hub, queue = pull_service(server), f"bench-{uuid.uuid4()}"
    inbound = {"to_hub": [{"queue": queue, "service": "bench"}]}
    outbound = {"from_hub": [{"service": "bench", "exchange": "", "routing_key": queue}]}

    def accepted():
        return hub.call("GET", "/services/bench/backlog")["accepted_total"]

    channel.queue_declare(queue, durable=True)
    try:
        for number in range(length):
            properties = pika.BasicProperties(type="t", message_id=str(number), delivery_mode=2)
            channel.basic_publish("", queue, json.dumps(CONTENT), properties)
        while queue_length(queue) < length:
            time.sleep(0.1)

        return (
            run_bridge(server, inbound, length, accepted),
            run_bridge(server, outbound, length, lambda: queue_length(queue)),
        )
    finally:
        channel.queue_delete(queue)
        channel.queue_delete(f"{queue}.errors")


for length in lengths:
    with HubServer() as server:
        baselines = hub_rates(server, length)
    with HubServer() as server:
        results = bridge_results(server, length)

    for direction, baseline, (rate, memory) in zip(["to", "from"], baselines, results, strict=True):
        print(
            f"{length} messages {direction} the hub: {rate:.0f} a second, "
            f"{rate / baseline:.0%} of the hub's {baseline:.0f} with batches; peak memory: {memory}"
        )
