"""Runs the sections in turn: `python -m docs.figures --help`."""

import logging
import resource
import signal
import sys
import time

from . import content, distance, handlers, patterns, sizing
from .options import parse_options

SECTIONS = {
    "instant": handlers.instant,
    "handlers": handlers.by_time,
    "content": content.measure,
    "distance": distance.measure,
    "patterns": patterns.rates,
    "failover": patterns.failover,
    "sizing": sizing.measure,
}


def main() -> None:
    options = parse_options(list(SECTIONS))
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    logging.getLogger("httpx").setLevel(logging.WARNING)
    # An exception stops the servers and removes their data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The receiver needs a connection for each call in flight.
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))

    failed = []
    for name in options.sections:
        began = time.monotonic()
        try:
            print(f"## {name}\n\n{SECTIONS[name](options)}\n", flush=True)
        except Exception:
            logging.exception("%s failed", name)
            failed.append(name)
        logging.info("%s took %.0f s", name, time.monotonic() - began)
    if failed:
        sys.exit(f"failed sections: {', '.join(failed)}; repeat them with --only")


if __name__ == "__main__":
    main()
