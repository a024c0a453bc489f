"""RabbitMQ in a container."""

import socket
import warnings
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread
from urllib.parse import quote, urlsplit

import pika
from owner import owner_label
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError

from support import run, unique_name, until

PID_FILE = "/tmp/rabbitmq.pid"
# The container outlives a killed broker, and so keeps its port.
KEEP_RUNNING = "while true; do PATH=/usr/lib/rabbitmq/bin:$PATH rabbitmq-server; done"
CONTROL = 'PATH=/usr/lib/rabbitmq/bin:$PATH rabbitmqctl "$@"'
# One scheduler that does not spin leaves the processors to the other tests.
ERLANG_FLAGS = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none"
# By default, the broker checks consumer timeouts once a minute.
ERLANG_FLAGS += " -rabbit channel_tick_interval 500"
# The type, the channel, and four bytes for the size of the payload.
FRAME_HEADER_BYTES = 7


class RabbitServer:
    def __init__(self, container):
        self.container = container
        self.url = f"amqp://test:test@{run('docker', 'port', container, '5672')}"

    @contextmanager
    def channel(self):
        with warnings.catch_warnings():
            # It is what existing applications use.
            warnings.filterwarnings("ignore", "BlockingConnection is deprecated")
            connection = pika.BlockingConnection(pika.URLParameters(self.url))
        with connection:
            yield connection.channel()

    def is_up(self):
        with suppress(AMQPError, AMQPConnectorException), self.channel():
            return True
        return False

    def pid(self):
        return run("docker", "exec", self.container, "cat", PID_FILE)

    def crash(self):
        killed = self.pid()
        run("docker", "exec", self.container, "sh", "-c", f"kill -KILL {killed}")
        until(lambda: self.is_up() and self.pid() != killed)

    def control(self, *command):
        shell = ["docker", "exec", "--env=LANG=C.UTF-8", self.container, "sh", "-c"]
        run(*shell, CONTROL, "rabbitmqctl", *command)

    def virtual_host(self, name):
        """The same broker, seen through a new virtual host."""
        self.control("add_vhost", name)
        self.control("set_permissions", "--vhost", name, "test", ".*", ".*", ".*")

        server = RabbitServer(self.container)
        server.url += f"/{quote(name)}"
        return server

    def restricted_url(self, configure):
        """The URL of a new user who may configure only the names that match this pattern."""
        user = unique_name()
        self.control("add_user", user, "test")
        self.control("set_permissions", user, configure, ".*", ".*")
        return self.url.replace("test:", f"{user}:")

    def queue(self, kind="classic", arguments=None, name=None):
        """Declares a durable queue, and returns its name."""
        name = name or unique_name()
        with self.channel() as channel:
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind, **(arguments or {})})
        return name

    def exchange(self, queue, pattern="#", name=None):
        """Declares a topic exchange that routes to `queue`, and returns its name."""
        name = name or unique_name()
        with self.channel() as channel:
            channel.exchange_declare(name, "topic", durable=True)
            channel.queue_bind(queue, name, pattern)
        return name

    def publish(self, routing_key, *bodies, exchange="", **properties):
        properties = pika.BasicProperties(delivery_mode=2, **properties)
        with self.channel() as channel:
            channel.confirm_delivery()
            for body in bodies:
                channel.basic_publish(exchange, routing_key, body, properties, mandatory=True)

    def take(self, queue, count=1):
        """Waits for messages, and returns the method, the properties and the body of each."""
        with self.channel() as channel:

            def get():
                delivery = channel.basic_get(queue, auto_ack=True)
                return delivery[0] and delivery

            return [until(get) for _ in range(count)]

    def state(self, queue):
        """Has `consumer_count`, and `message_count` for the messages that no consumer holds."""
        with self.channel() as channel:
            return channel.queue_declare(queue, passive=True).method


@contextmanager
def rabbitmq_server():
    options = ["-d", "--rm", "--label", owner_label(), "-p", "127.0.0.1::5672", "--user=rabbitmq"]
    options += [f"--env=RABBITMQ_DEFAULT_{name}=test" for name in ["USER", "PASS"]]
    options += [f"--env=RABBITMQ_PID_FILE={PID_FILE}"]
    options += [f"--env=RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS={ERLANG_FLAGS}"]
    container = run("docker", "run", *options, "message-hub/rabbitmq:4", "sh", "-c", KEEP_RUNNING)

    try:
        server = RabbitServer(container)
        until(server.is_up)
        yield server
    finally:
        run("docker", "rm", "--force", "--volumes", container)


@contextmanager
def corrupting_proxy(broker, old, new):
    """Yields the URL of a proxy that replaces bytes in each frame from the broker."""
    address = urlsplit(broker.url)

    class Handler(BaseRequestHandler):
        def handle(self):
            with socket.create_connection((address.hostname, address.port)) as upstream:
                Thread(target=self.forward_requests, args=[upstream], daemon=True).start()

                with suppress(ConnectionError), upstream.makefile("rb") as frames:
                    while header := frames.read(FRAME_HEADER_BYTES):
                        payload_and_end = frames.read(int.from_bytes(header[-4:], "big") + 1)
                        self.request.sendall(header + payload_and_end.replace(old, new))

        def forward_requests(self, upstream):
            # Either side may close first.
            with suppress(OSError):
                while data := self.request.recv(4096):
                    upstream.sendall(data)
            with suppress(OSError):
                upstream.shutdown(socket.SHUT_RDWR)

    with ThreadingTCPServer((address.hostname, 0), Handler) as proxy:
        Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield broker.url.replace(f":{address.port}", f":{proxy.server_address[1]}")
        finally:
            proxy.shutdown()
