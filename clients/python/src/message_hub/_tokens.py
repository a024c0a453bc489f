"""Tokens from the environment, and from a file that another program renews."""

import codecs
import logging
import os
import re
from pathlib import Path

from ._errors import NotAcceptedError
from ._padding import clean

logger = logging.getLogger("message_hub")

_TOKEN = re.compile(r"[!-~]*")


class TokenFile:
    def __init__(self, path: str) -> None:
        # Links stay unresolved, because Kubernetes renews a file by replacing one.
        self._path = Path(path).expanduser().absolute()
        self._last = ""
        self._has_warned = False

    def __call__(self) -> str:
        """Returns the last token if the file is missing or empty, as it can be during a renewal."""
        try:
            self._last = self._read()
            self._has_warned = False
        except (OSError, ValueError) as error:
            cause = error.strerror if isinstance(error, OSError) else error
            detail = f"cannot read MESSAGE_HUB_TOKEN_FILE {self._path}: {cause}"
            if not self._last:
                raise NotAcceptedError(detail) from error
            if not self._has_warned:
                logger.warning("%s; using the last token", detail)
                self._has_warned = True
        return self._last

    def _read(self) -> str:
        data = self._path.read_bytes()
        # Windows PowerShell writes UTF-16.
        is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        token = parse_token(data.decode("utf-16" if is_utf16 else "utf-8"))
        if not token:
            raise ValueError("the file is empty")
        return token


def token_from_environment() -> str | TokenFile:
    token = clean(os.environ.get("MESSAGE_HUB_TOKEN", ""))
    path = clean(os.environ.get("MESSAGE_HUB_TOKEN_FILE", ""))
    return TokenFile(path) if path and not token else token


def parse_token(text: str) -> str:
    token = clean(text).removeprefix("Bearer ")
    if not _TOKEN.fullmatch(token):
        raise ValueError("the token has a space, a line break or a non-ASCII character: copy it again")
    return token
