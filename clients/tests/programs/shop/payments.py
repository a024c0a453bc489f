"""Keeps the ledger with Django, and takes the webhooks of the payment provider.

The release `express` handles a new event. The release `wrong-schema` requires a field that nobody sends.
"""

import os
import threading

import django
import httpx
import uvicorn
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.management import call_command
from django.db import models
from django.db.backends.base.base import BaseDatabaseWrapper
from django.http import HttpRequest, HttpResponse
from django.urls import path
from psycopg.conninfo import conninfo_to_dict
from pydantic import BaseModel

from message_hub import Hub, Message, Receiver, Reject, SagaStepCompensated, outgoing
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
hub = Hub("payments")
receiver = Receiver(hub=hub, secret=os.environ["SECRET"], database=database)
provider = httpx.Client(base_url=os.environ["PROVIDER"], timeout=60)


class Entry(models.Model):
    order_id = models.IntegerField()
    kind = models.TextField()
    amount = models.IntegerField()
    payment = models.TextField(null=True)

    class Meta:
        app_label = "payments"
        db_table = "ledger"


class Order(BaseModel):
    id: int
    price: int
    card: str
    if RELEASE == "wrong-schema":
        currency: str


class ProviderOrder(Order):
    request_id: str


class Payment(BaseModel):
    """As the provider shows it."""

    id: str
    saga_id: str
    order_id: int
    amount: int
    status: str


def book(kind: str, order: Order) -> None:
    Entry.objects.create(order_id=order.id, kind=kind, amount=order.price)


@receiver.on("card.charge")
@database.once
def charge(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
    hub.send("payments", "fee.book", message.content)
    if message.content.card == "expired":
        raise Reject("card declined")
    book("charge", message.content)


@receiver.on("fee.book")
@database.once
def fee(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
    book("fee", message.content)


@receiver.on("card.refund")
@database.once
def refund(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
    book("refund", message.content)


@receiver.on("invoice.issue")
@database.once
def invoice(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
    book("invoice", message.content)


def book_payment(kind: str, payment: Payment) -> None:
    """Both the webhook and the compensation may book an entry, and each may be repeated."""
    fields = {"order_id": payment.order_id, "amount": payment.amount}
    Entry.objects.get_or_create(payment=payment.id, kind=kind, defaults=fields)


def refund_payment(payment: Payment) -> None:
    headers = {"Idempotency-Key": f"refund-{payment.saga_id}"}
    provider.post("/refunds", json={"saga_id": payment.saga_id}, headers=headers).raise_for_status()

    # The charge is not booked yet if its webhook was late or lost.
    book_payment("charge", payment)
    book_payment("refund", payment)


@receiver.on("payment.open")
def open_payment(message: Message[ProviderOrder]) -> None:
    order, saga_id = message.content, message.saga.id
    body = {"saga_id": saga_id, "order_id": order.id, "amount": order.price, "request_id": order.request_id}
    provider.post("/payments", json=body, headers={"Idempotency-Key": f"pay-{saga_id}"}).raise_for_status()


@receiver.on("payment.refund")
def refund_if_paid(message: Message[ProviderOrder]) -> None:
    """Always asks the provider, because a customer may have paid although no webhook has come."""
    found = provider.post("/payments/search", json={"saga_id": message.saga.id}).raise_for_status()
    for payment in map(Payment.model_validate, found.json()):
        if payment.status == "confirmed":
            refund_payment(payment)


def webhook(request: HttpRequest) -> HttpResponse:
    payment = Payment.model_validate_json(request.body)
    try:
        with database.transaction() as db:
            if payment.status == "confirmed":
                outgoing(db).signal_saga("pay", id=payment.saga_id, value={"payment": payment.id})
                book_payment("charge", payment)
            else:
                outgoing(db).signal_saga("pay", id=payment.saga_id, reject="card declined")
    except SagaStepCompensated:
        refund_payment(payment)
    return HttpResponse()


if RELEASE == "express":

    @receiver.on("order.placed")
    @database.once
    def forecast(message: Message[Order], connection: BaseDatabaseWrapper) -> None:
        book("forecast", message.content)


def serve() -> None:
    uvicorn.run(get_asgi_application(), port=0, access_log=False, lifespan="off")


urlpatterns = [path("webhook", webhook)]
if os.environ["MODE"] == "pull":
    threading.Thread(target=serve, daemon=True).start()
    call_command("consume", f"{__name__}.receiver", lease_seconds=3)
else:
    urlpatterns.append(path("hub/", receiver_urls(receiver)))
    serve()
