"""Asks the hub again and again who it is, with no settings of its own, like whoami.mjs."""

import time

from message_hub import Hub, HubError

hub = Hub("whoami", timeout=1)
while True:
    try:
        print("subject:", hub.call("GET", "/session")["subject"], flush=True)
    except HubError as error:
        print("failed:", error, flush=True)
    time.sleep(0.05)
