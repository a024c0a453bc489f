"""Send and receive messages through Message Hub."""

from ._adapter import DatabaseAdapter
from ._async_client import AsyncHub
from ._batches import AsyncOutbox, Outbox, Transaction
from ._calls import MessageOptions, ServiceSettings
from ._client import Hub
from ._database import Database
from ._drivers import PostgresDatabase, SQLiteDatabase
from ._errors import (
    DroppedReplyError,
    HubError,
    NotAcceptedError,
    ReplyError,
    ReplyTimeoutError,
    RolledBackError,
    SagaStepCompensated,
    UnknownOutcomeError,
)
from ._inbox import Inbox, MemoryInbox
from ._message import Message, Reject, Retry, SagaContext, ScheduleRun, Snooze
from ._outgoing import AsyncOutgoing, Outgoing, outgoing
from ._participant import Branch, Participant
from ._receiver import Receiver
from ._tracing import NO_TENANT

__all__ = [
    "NO_TENANT",
    "AsyncHub",
    "AsyncOutbox",
    "AsyncOutgoing",
    "Branch",
    "Database",
    "DatabaseAdapter",
    "DroppedReplyError",
    "Hub",
    "HubError",
    "Inbox",
    "MemoryInbox",
    "Message",
    "MessageOptions",
    "NotAcceptedError",
    "Outbox",
    "Outgoing",
    "Participant",
    "PostgresDatabase",
    "Receiver",
    "Reject",
    "ReplyError",
    "ReplyTimeoutError",
    "Retry",
    "RolledBackError",
    "SQLiteDatabase",
    "SagaContext",
    "SagaStepCompensated",
    "ScheduleRun",
    "ServiceSettings",
    "Snooze",
    "Transaction",
    "UnknownOutcomeError",
    "outgoing",
]
