"""The label that says which test run owns a container."""

import os
from pathlib import Path


def owner_label() -> str:
    """Names this process, so that `deploy/servers sweep` removes a container if the process is killed."""
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    return f"message-hub.owner={os.getpid()}:{fields[19]}"
