"""Finds the `message-hub dev` that this user runs, for a client without an address and a token."""

import json
import os
from dataclasses import dataclass, field
from pathlib import Path

from ._errors import NotAcceptedError
from ._padding import clean

_SETTINGS = ("MESSAGE_HUB_URL", "MESSAGE_HUB_CONTEXT", "MESSAGE_HUB_TOKEN", "MESSAGE_HUB_TOKEN_FILE")


@dataclass(frozen=True)
class _Hub:
    urls: list[str] = field(default_factory=list)
    token: str = field(default="", repr=False)


class DevDiscovery:
    """Reads the files of `dev` for each request: once it has ended, another program may have its ports."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / "dev.json"
        self._pipe = folder / "dev.pipe"

    @classmethod
    def from_environment(cls) -> "DevDiscovery | None":
        """`None` if a variable names a hub or a token, or if the user has no home folder."""
        if os.name != "posix" or any(clean(os.environ.get(name, "")) for name in _SETTINGS):
            return None

        config = Path(os.environ.get("XDG_CONFIG_HOME", ""))
        if config.is_absolute():
            return cls(config / "message-hub")

        home = os.environ.get("HOME")
        return cls(Path(home, ".config", "message-hub")) if home else None

    def urls(self) -> list[str]:
        """Empty unless a `dev` is ready."""
        try:
            return self._read().urls
        except NotAcceptedError:
            # `token_for` raises it again for each request, which is retried.
            return []

    def token_for(self, url: str) -> str:
        """Empty unless this node belongs to a running `dev`. Raises while one is starting."""
        hub = self._read()
        return hub.token if url in hub.urls else ""

    def stale_file_cure(self) -> str | None:
        """What to tell the user about a failed call, if `dev` has left its file behind."""
        # `Path.exists` raises if HOME belongs to another user, as it often does in a container.
        if self._is_running() or not os.access(self._file, os.F_OK):
            return None
        return f"Start `message-hub dev` again: it has ended, so {self._file} was ignored."

    def _read(self) -> _Hub:
        if not self._is_running():
            return _Hub()

        try:
            content = json.loads(self._file.read_bytes())
            return _Hub(content["urls"], content["token"])
        except FileNotFoundError as error:
            raise NotAcceptedError("`message-hub dev` is still starting") from error
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise NotAcceptedError(f"cannot read {self._file}: {error}") from error

    def _is_running(self) -> bool:
        """`dev` is the reader of the pipe, which opens for writing only while it has one."""
        try:
            os.close(os.open(self._pipe, os.O_WRONLY | os.O_NONBLOCK))
        except OSError:
            return False
        return True
