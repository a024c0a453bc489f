"""Bridges and their routes, for the tests of `message-hub bridge`."""

import json
import os
import re
import signal
from urllib.parse import urlsplit

from relays import LISTEN, Relay, drain, node
from support import ROOT, unique_name, until


class Bridge(Relay):
    def __init__(self, broker, folder, env, *options):
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("MESSAGE_HUB_")}
        env = inherited | {"MESSAGE_HUB_BRIDGE_BROKER": broker.url} | env
        super().__init__(["message-hub", "bridge", LISTEN, *options], folder, env)

    def counts(self, name):
        """The value of a counter for each route."""
        values = re.findall(rf"^hub_bridge_{name}_total\{{.*\}} (\d+)$", self.get("/metrics").text, re.M)
        return [int(value) for value in values]

    def count(self, name):
        return sum(self.counts(name))

    def stop(self):
        self.terminate()
        assert self.wait(60) == 0


def start_bridge(broker, folder, env, *routes, sender="legacy"):
    file = folder / f"{unique_name()}.json"
    inbound = [route for route in routes if "queue" in route]
    outbound = [route for route in routes if "exchange" in route]
    file.write_text(json.dumps({"to_hub": inbound, "from_hub": outbound}))
    return Bridge(broker, folder, env, f"--file={file}", f"--sender={sender}")


def to_hub(queue, target, **fields):
    return {"queue": queue, "service": target.service, **fields}


def from_hub(source, exchange, **fields):
    return {"service": source.service, "exchange": exchange, **fields}


def receive(target, count):
    """Receives and acks at least `count` messages."""
    received = []

    def has_all():
        received.extend(drain(target))
        return len(received) >= count

    until(has_all)
    return received


def receive_contents(target, count):
    return [one["content"] for one in receive(target, count)]


def routes_of_manual(page, heading, **names):
    """The first YAML after a heading. `names` replaces the names of its queues, services and so on."""
    text = (ROOT / "docs" / page).read_text().partition(f"# {heading}\n")[2]
    routes = re.search(r"```yaml\n(.*?)```", text, re.S)[1]
    return re.sub(
        r"(?<=: )[\w-]+$", lambda name: names.get(name[0].replace("-", "_"), name[0]), routes, flags=re.M
    )


def start_from_manual(broker, folder, env, page, heading, **names):
    file = folder / f"{unique_name()}.yaml"
    file.write_text(routes_of_manual(page, heading, **names))
    return Bridge(broker, folder, env, f"--file={file}", "--sender=legacy")


def finding(hub, pattern):
    """Waits for a finding of the overview about a bridge."""

    def find():
        findings = hub.call("GET", "/overview")["findings"]
        return [one for one in findings if re.search(pattern, one["explanation"])]

    return until(find)[0]


def kill(process):
    process.kill()
    assert process.wait() == -signal.SIGKILL


def restarted(hub, folder):
    return node(folder, port=urlsplit(hub.env["MESSAGE_HUB_URL"]).port)
