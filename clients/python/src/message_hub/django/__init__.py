"""A Django app with the SDK's tables, `once` in `atomic`, a view, and the command `consume`."""

from ._database import DjangoDatabase
from ._views import receiver_urls

__all__ = ["DjangoDatabase", "receiver_urls"]
