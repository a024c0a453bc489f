"""Advice about a program's setup, which would otherwise be logged for each message."""

import logging
from functools import cache


@cache
def warn_once(text: str) -> None:
    logging.getLogger("message_hub").warning(text)
