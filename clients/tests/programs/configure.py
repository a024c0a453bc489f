"""Makes the call ACTION, `register`, `subscribe`, `schedule` or `update`, with the SETTINGS of a SERVICE."""

import asyncio
import json
import logging
import os
import sys

from message_hub import AsyncHub, Hub, NotAcceptedError

logging.basicConfig(format="%(levelname)s %(message)s")
service, settings = os.environ["SERVICE"], json.loads(os.environ["SETTINGS"])


def configure(client):
    if os.environ["ACTION"] == "register":
        return client(service).register(**settings)
    if os.environ["ACTION"] == "subscribe":
        return client(service).subscribe(f"{service}-events", **settings)
    if os.environ["ACTION"] == "schedule":
        return client(service).set_schedule(service, **settings)
    return client("operator").update_service(service, **settings)


try:
    if sys.argv[1] == "async":
        asyncio.run(configure(AsyncHub))
    else:
        configure(Hub)
except NotAcceptedError as error:
    print("refused:", *(field["pointer"] for field in error.errors))
