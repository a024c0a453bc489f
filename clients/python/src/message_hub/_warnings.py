"""Advice about a program's setup."""

import logging
from functools import cache

from .types import RegisteredView, ScheduleView, SubscriptionView

logger = logging.getLogger("message_hub")


@cache
def warn_once(text: str) -> None:
    """For advice that would otherwise be logged for each message."""
    logger.warning(text)


def warn_about_settings(registered: RegisteredView) -> None:
    log_warnings(f"service {registered['service']['name']}", registered)


def log_warnings(subject: str, response: RegisteredView | ScheduleView | SubscriptionView) -> None:
    """Logs what the hub says about a change, such as a value that a manifest overrides."""
    for warning in response.get("warnings", []):
        logger.warning("%s: %s", subject, warning)
