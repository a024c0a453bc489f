from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.utils.module_loading import import_string

from message_hub import AsyncHub, HubError, Receiver
from message_hub._exits import run_consumer


class Command(BaseCommand):
    help = "Pulls messages from Message Hub and runs their handlers, until SIGTERM or Ctrl-C."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("receiver", help="the dotted path of a Receiver, such as shop.handlers.receiver")
        parser.add_argument("--concurrency", type=int, default=10, help="handlers at a time")
        parser.add_argument("--lease-seconds", type=int, default=30, help="the length of a lease")
        parser.add_argument("--shutdown-timeout", type=float, default=20, help="seconds for running handlers")

    def handle(self, *_: object, **options: Any) -> None:
        receiver = import_string(options["receiver"])
        if not isinstance(receiver, Receiver):
            raise CommandError(f"{options['receiver']} is not a Receiver")

        settings = {name: options[name] for name in ("concurrency", "lease_seconds", "shutdown_timeout")}
        try:
            hub = receiver._require_hub()
            if isinstance(hub, AsyncHub):
                run_consumer(hub.consume(receiver, **settings))
            else:
                hub.consume(receiver, **settings)
        except (HubError, ValueError) as error:
            raise CommandError(error) from error
