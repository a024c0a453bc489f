"""A consumer with more threads than Django's pool has connections."""

import os

from django.conf import settings
from django.db import connection
from psycopg.conninfo import conninfo_to_dict

from message_hub import Hub, Receiver

options = conninfo_to_dict(os.environ["POSTGRES"]) | {"pool": True}
settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "test", "OPTIONS": options}}
)
receiver = Receiver()


@receiver.on("query")
def query(message):
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_sleep(0.1)")


Hub(os.environ["SERVICE"]).consume(receiver)
