"""Subscriptions through both SDKs."""

from datetime import datetime, timedelta, timezone

from support import PROJECT, USER_ENV, ended, pull_service, run, statuses, unique_name, until

SUBSCRIBE = """
    import { Hub } from "message-hub";
    const [service, topic] = process.argv.slice(1);
    const hub = new Hub({ service });
    await hub.subscribe(topic, { since: new Date(Date.now() - 3_600_000) });
    hub.close();
"""


def test_a_subscriber_with_since_gets_an_earlier_publication(server, hub):
    topic = unique_name()
    hub.create_topic(topic)
    ended(hub, hub.publish(topic, "order.placed", {"order": 7}))
    python, node = pull_service(server), pull_service(server)

    python.subscribe(topic, since=datetime.now(timezone.utc) - timedelta(hours=1))
    script = ["--input-type=module", "--eval", SUBSCRIBE, node.service, topic]
    run("node", *script, cwd=PROJECT, env=USER_ENV | server.env)

    for subscriber in (python, node):
        until(lambda subscriber=subscriber: statuses(hub, subscriber.service) == ["pending"])
