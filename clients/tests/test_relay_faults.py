"""Each durable, valid row arrives under one id and in order, and no other row does."""

import math
import os
import random
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count

import psycopg
import pytest

from postgres_server import LATE_FLUSH, postgres_server
from relays import IS_LONG, LISTEN, Outbox, contents, drain, message, proxy_to, rows_in, token
from support import effects, until

ROUNDS = 10 if IS_LONG else 1
SEED = int(os.environ.get("HUB_SOAK_SEED", "1"))


@pytest.fixture
def crashable():
    with postgres_server(*LATE_FLUSH) as server:
        yield server


@pytest.fixture
def outbox(crashable, tmp_path):
    with crashable.connect() as db:
        outbox = Outbox(db, crashable.url, tmp_path)
        db.execute("CREATE TABLE effects (name TEXT)")
        db.execute("CHECKPOINT")
        yield outbox


def test_a_crash_loses_no_transaction_whose_message_was_sent(server, crashable, outbox, target):
    # Without a response, the relay commits no deletion, which could flush the log.
    with proxy_to(server, hangs=rows_in) as proxy, outbox.relay(proxy.env) as relay:
        relay.expect("relaying")
        crashable.signal_wal_writer("STOP")
        with outbox.db.transaction():
            outbox.execute("INSERT INTO effects VALUES ('sent')")
            outbox.insert(message(target, "sent"))
        until(lambda: proxy.unanswered)

    outbox.execute("INSERT INTO effects VALUES ('lost')")
    crashable.crash()
    with crashable.connect() as db:
        assert effects(db) == contents(target) == ["sent"]


class Application:
    """Commits rows until it is stopped. The table `effects` says what should become of each."""

    def __init__(self, postgres, target):
        self.postgres, self.target = postgres, target
        self.rng = random.Random(SEED)
        self.names = (f"{number:08}" for number in count())
        self.committed = []
        self.stop = threading.Event()

    def run(self):
        while not self.stop.wait(0.1):
            with suppress(psycopg.OperationalError), psycopg.connect(self.postgres.url) as db:
                while not self.stop.wait(0.02):
                    self.write(db, next(self.names))

    def write(self, db, name):
        if self.rng.random() < 0.05:
            effect = f"bad-{name}"
            rows = [self.bad_row(effect), message(self.target, "blocked", effect)]
        else:
            effect = name
            rows = [message(self.target, name, f"key-{self.rng.randrange(20)}")]

        db.execute("INSERT INTO effects VALUES (%s)", [effect])
        for row in rows:
            db.execute("INSERT INTO hub_outgoing (message) VALUES (%s)", [row])
        if self.rng.random() < 0.1:
            db.rollback()
        else:
            db.commit()
            self.committed.append(effect)

    def bad_row(self, key):
        noise = "".join(self.rng.choices('ab"\\{}[],:\0\n東😀', k=self.rng.randrange(1, 40)))
        return self.rng.choice(
            [
                message(self.target, [noise, math.nan], key),
                message(self.target, noise, key)[:-1],
                message(self.target, noise, key) + "}",
                message(self.target, noise, key, priority=self.rng.choice([-1, 99, 1e300, noise])),
                message(self.target, noise, key, deliver_at=noise),
                message(self.target, noise, key, sender_service="another"),
                message(self.target, 0, key, **{noise: 0}),
            ]
        )


class Faults:
    """Each fault returns once it has had its effect."""

    def __init__(self, server, application, proxies, token_file):
        self.server, self.application = server, application
        self.proxies, self.token_file = proxies, token_file

    def wait_for_progress(self):
        target = self.application.target

        def accepted():
            return target.call("GET", f"/services/{target.service}/backlog")["accepted_total"]

        before = accepted()
        until(lambda: accepted() > before + 20)

    def renew_token(self, ttl="1h"):
        renewed = self.token_file.with_suffix(".new")
        renewed.write_text(token(self.server, "shop", ttl))
        renewed.replace(self.token_file)

    def renew_token_late(self):
        for proxy in self.proxies:
            proxy.responses.clear()
        self.renew_token(ttl="1s")
        until(lambda: all(any("HUB-1103" in one.text for one in proxy.responses) for proxy in self.proxies))
        self.renew_token()

    def cut_off_working_relay(self):
        for proxy in self.proxies:
            proxy.hangs = rows_in
        working = until(lambda: next((proxy for proxy in self.proxies if proxy.unanswered), None))
        working.cut_off()
        [standby] = set(self.proxies) - {working}
        standby.reconnect()

        self.wait_for_progress()
        working.reconnect()

    def crash_database(self):
        """Repeats the crash until one has lost a commit."""
        postgres = self.application.postgres

        def loses_commit():
            start = len(self.application.committed)
            self.wait_for_progress()
            postgres.crash()
            committed = set(self.application.committed[start:])
            with postgres.connect() as db:
                return committed - set(effects(db))

        until(loses_commit)


@pytest.mark.timeout(1800)
def test_two_relays_send_exactly_the_durable_valid_rows_through_all_faults(
    server, crashable, outbox, target, tmp_path
):
    print(f"to repeat: HUB_LONG={IS_LONG:d} HUB_SOAK_SEED={SEED} bash .ci/clients -k through_all_faults")
    application = Application(crashable, target)

    with ExitStack() as stack:
        proxies = [stack.enter_context(proxy_to(server)) for _ in range(2)]
        faults = Faults(server, application, proxies, tmp_path / "token")
        faults.renew_token()
        env = {"MESSAGE_HUB_TOKEN_FILE": str(faults.token_file)}
        relays = [
            stack.enter_context(outbox.relay(env | {"MESSAGE_HUB_URL": proxy.url}, LISTEN))
            for proxy in proxies
        ]
        writer = stack.enter_context(ThreadPoolExecutor()).submit(application.run)
        stack.callback(application.stop.set)

        kinds = [
            faults.renew_token,
            faults.renew_token_late,
            faults.cut_off_working_relay,
            faults.crash_database,
        ]
        plan = kinds * ROUNDS
        random.Random(SEED).shuffle(plan)
        for fault in plan:
            faults.wait_for_progress()
            fault()
        application.stop.set()
        writer.result()

        outbox.db = stack.enter_context(crashable.connect())
        durable = effects(outbox.db)
        valid = [name for name in durable if not name.startswith("bad")]
        bad_rows = len(durable) - len(valid)
        assert bad_rows > 0
        outbox.wait_for(*["refused", "blocked"] * bad_rows)
        until(lambda: all(relay.is_ready() for relay in relays))

    by_key = defaultdict(list)
    for one in drain(target):
        by_key[one["ordering_key"]].append(one["content"])
    assert sorted(name for names in by_key.values() for name in names) == valid
    assert all(names == sorted(names) for names in by_key.values())

    lost = set(application.committed) - set(durable)
    print(f"{len(valid)} valid rows, {bad_rows} bad rows, {len(lost)} lost commits")
