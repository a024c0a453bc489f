"""The SDK's tables as metadata. Alembic finds no difference to those that the plain SQL creates."""

from typing import Any

from sqlalchemy import (
    TIMESTAMP,
    BigInteger,
    Column,
    Identity,
    Index,
    Integer,
    MetaData,
    Numeric,
    Table,
    Text,
    text,
)

from .._schema import OUTGOING_INDEXES, RANDOM_KEY, require_supported

_NOW = text("CURRENT_TIMESTAMP")


def metadata_for(dialect: str) -> MetaData:
    require_supported(dialect)
    metadata = MetaData()
    _add_records(metadata, dialect == "sqlite")
    _add_outgoing(metadata, dialect)
    return metadata


def _add_records(metadata: MetaData, is_sqlite: bool) -> None:
    def add(name: str, keys: list[str], *columns: Column[Any]) -> None:
        # SQLite takes TIMESTAMPTZ for NUMERIC, and its primary keys do not imply NOT NULL.
        timestamp: Any = Numeric() if is_sqlite else TIMESTAMP(timezone=True)
        Table(
            name,
            metadata,
            Column("updated_at", timestamp, nullable=False, server_default=_NOW),
            *(Column(key, Text, primary_key=True, nullable=is_sqlite) for key in keys),
            *columns,
        )

    add("hub_inbox", ["message_id"], Column("reply", Text))
    add("hub_outbox", ["message_id"], Column("state", Text, nullable=False, server_default="committed"))
    add("hub_saga_step", ["saga_id", "step"], Column("state", Text, nullable=False), Column("reply", Text))
    add(
        "hub_branch",
        ["tx_id", "branch_id"],
        Column("state", Text, nullable=False),
        Column("epoch", BigInteger, nullable=False),
        Column("deadline", Text, nullable=False),
        Column("metadata", Text, nullable=False),
        Column("reason", Text),
    )


def _add_outgoing(metadata: MetaData, dialect: str) -> None:
    if dialect == "sqlite":
        identity = Column("id", Integer, primary_key=True, nullable=True)
    else:
        identity = Column("id", BigInteger, Identity(), primary_key=True)

    Table(
        "hub_outgoing",
        metadata,
        identity,
        Column("idempotency_key", Text, nullable=False, server_default=text(RANDOM_KEY[dialect])),
        Column("created_at", TIMESTAMP(timezone=True), nullable=False, server_default=_NOW),
        Column("message", Text, nullable=False),
        Column("traceparent", Text),
        Column("tracestate", Text),
        Column("correlation_id", Text),
        Column("status", Text, nullable=False, server_default="pending"),
        Column("attempts", Integer, nullable=False, server_default=text("0")),
        Column("last_error", Text),
        Column("retry_at", TIMESTAMP(timezone=True)),
        Column("blocked_key", Text),
        *(
            Index(name, *columns, postgresql_where=text(condition), sqlite_where=text(condition))
            for name, (columns, condition) in OUTGOING_INDEXES.items()
        ),
        sqlite_autoincrement=True,
    )
