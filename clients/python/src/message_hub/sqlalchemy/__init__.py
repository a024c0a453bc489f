"""`once`, saga steps, participants and the outboxes in the sessions of SQLAlchemy 2."""

from ._async_database import AsyncSQLAlchemyDatabase
from ._database import SQLAlchemyDatabase

__all__ = ["AsyncSQLAlchemyDatabase", "SQLAlchemyDatabase"]
