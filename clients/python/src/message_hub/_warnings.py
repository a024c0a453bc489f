"""Advice about a program's setup."""

import logging
from functools import cache

from .types import RegisteredView

logger = logging.getLogger("message_hub")


@cache
def warn_once(text: str) -> None:
    """For advice that would otherwise be logged for each message."""
    logger.warning(text)


def warn_about_settings(registered: RegisteredView) -> None:
    for warning in registered.get("warnings", []):
        logger.warning("service %s: %s", registered["service"]["name"], warning)
