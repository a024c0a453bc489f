"""Keeps the ledger with Django.

The release `express` handles a new event. The release `wrong-schema` requires a field that nobody sends.
"""

import os

import django
import uvicorn
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.management import call_command
from django.db import models
from django.db.backends.base.base import BaseDatabaseWrapper
from django.urls import path
from psycopg.conninfo import conninfo_to_dict
from pydantic import BaseModel

from message_hub import Hub, Message, Receiver, Reject
from message_hub.django import DjangoDatabase, receiver_urls

RELEASE = os.environ["RELEASE"]

options = conninfo_to_dict(os.environ["POSTGRES"]) | {"pool": True}
name = options.pop("dbname")
settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": name, "OPTIONS": options}},
    INSTALLED_APPS=["message_hub.django"],
    ROOT_URLCONF=__name__,
)
django.setup()

database = DjangoDatabase()
receiver = Receiver(hub=Hub("payments"), secret=os.environ["SECRET"])


class Entry(models.Model):
    order_id = models.IntegerField()
    kind = models.TextField()
    amount = models.IntegerField()

    class Meta:
        app_label = "payments"
        db_table = "ledger"


class Order(BaseModel):
    id: int
    price: int
    card: str
    if RELEASE == "wrong-schema":
        currency: str


def book(kind: str, order: Order) -> None:
    Entry.objects.create(order_id=order.id, kind=kind, amount=order.price)


@receiver.on("card.charge")
@database.once
def charge(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
    if message.content.card == "expired":
        raise Reject("card declined")
    book("charge", message.content)


@receiver.on("card.refund")
@database.once
def refund(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
    book("refund", message.content)


@receiver.on("invoice.issue")
@database.once
def invoice(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
    book("invoice", message.content)


if RELEASE == "express":

    @receiver.on("order.placed")
    @database.once
    def forecast(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
        book("forecast", message.content)


if os.environ["MODE"] == "pull":
    print("consuming", flush=True)
    call_command("consume", f"{__name__}.receiver", lease_seconds=3)
else:
    urlpatterns = [path("hub/", receiver_urls(receiver))]
    uvicorn.run(get_asgi_application(), port=0, access_log=False, lifespan="off")
