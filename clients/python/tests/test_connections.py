"""Both HTTP libraries, with TLS, proxies, and nodes that fail."""

import asyncio
import json
import socket
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from message_hub import AsyncHub, Hub, NotAcceptedError, UnknownOutcomeError


class Node(BaseHTTPRequestHandler):
    """Describes each request in its response. It is also a proxy that is its own node."""

    protocol_version = "HTTP/1.1"
    tunnel = None

    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.peers.append(self.connection)
        if self.path.endswith("/cut"):
            self.server.socket.shutdown(socket.SHUT_RDWR)
            self.close_connection = True
            return
        if self.path.endswith("/together"):
            self.server.barrier.wait(60)

        seen = {"path": self.path, "bytes": len(body), "login": self.headers["Proxy-Authorization"]}
        content = json.dumps(seen | {"tunnel": self.tunnel}).encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(content), content))

    def do_CONNECT(self):
        self.tunnel = [self.path, self.headers["Proxy-Authorization"]]
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        self.rfile.close()
        with self.server.tls.wrap_socket(self.request, server_side=True) as self.request:
            self.setup()
            self.handle_one_request()
        self.close_connection = True

    def log_message(self, *_): ...


class Server(ThreadingHTTPServer):
    request_queue_size = 64


@contextmanager
def serving(tls=None, *, is_secure=False):
    with Server(("127.0.0.1", 0), Node) as server:
        server.tls, server.peers = tls, []
        server.url = f"{'https' if is_secure else 'http'}://127.0.0.1:{server.server_port}"
        if is_secure:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    file = tmp_path_factory.mktemp("tls") / "node.pem"
    options = "-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node"
    files = ["-keyout", file.with_suffix(".key"), "-out", file]
    command = ["openssl", "req", *options.split(), "-addext", "subjectAltName=IP:127.0.0.1", *files]
    subprocess.run(command, check=True, capture_output=True)
    return file


@pytest.fixture
def tls(certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return context


@pytest.fixture(params=["blocking", "async"])
def connect(request):
    """Makes a client, and returns its function for a PUT. The event loop runs only during a call."""

    def connect(url, **options):
        if request.param == "blocking":
            hub = stack.enter_context(Hub("shop", url=url, token="t", **options))
            return lambda path, body=1: hub.call("PUT", path, body)

        hub = AsyncHub("shop", url=url, token="t", **options)
        loop = stack.enter_context(closing(asyncio.new_event_loop()))
        stack.callback(lambda: loop.run_until_complete(hub.aclose()))
        return lambda path, body=1: loop.run_until_complete(hub.call("PUT", path, body))

    with ExitStack() as stack:
        yield connect


@pytest.fixture
def unused_url():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{unused.getsockname()[1]}"


@pytest.mark.filterwarnings("error")
def test_calls_share_a_connection_and_keep_their_path_and_body(connect):
    with serving() as node:
        put = connect(f"{node.url}/below")
        assert put("/a%2Fb?c=d%26e")["path"] == "/below/api/v1/a%2Fb?c=d%26e"
        assert put("/large", "x" * (3 << 20))["bytes"] == (3 << 20) + 2
        assert len(set(node.peers)) == 1


def test_a_private_authority_is_trusted_only_if_it_is_named(connect, tls, certificate):
    with serving(tls, is_secure=True) as node:
        assert connect(node.url, ca_file=str(certificate))("/a")["path"] == "/api/v1/a"
        with pytest.raises(NotAcceptedError, match="name it in MESSAGE_HUB_CA_FILE"):
            connect(node.url, timeout=0.3)("/a")


def test_a_proxy_gets_its_login_and_the_whole_url(connect, monkeypatch, unused_url):
    with serving() as proxy:
        monkeypatch.setenv("http_proxy", proxy.url.replace("//", "//a:b%40c@"))
        monkeypatch.setenv("no_proxy", "")
        seen = connect(unused_url)("/a")
    assert (seen["path"], seen["login"]) == (f"http://{unused_url}/api/v1/a", "Basic YTpiQGM=")


def test_tls_passes_through_a_tunnel_without_the_login(connect, monkeypatch, unused_url, tls, certificate):
    with serving(tls) as proxy:
        monkeypatch.setenv("https_proxy", proxy.url.replace("//", "//a:b%40c@"))
        monkeypatch.setenv("no_proxy", "")
        seen = connect(f"https://{unused_url}", ca_file=str(certificate))("/a")
    assert seen == {"path": "/api/v1/a", "bytes": 1, "login": None, "tunnel": [unused_url, "Basic YTpiQGM="]}


def test_a_proxy_that_is_down_has_certainly_sent_nothing(connect, monkeypatch, unused_url):
    monkeypatch.setenv("http_proxy", unused_url)
    monkeypatch.setenv("no_proxy", "")
    with pytest.raises(NotAcceptedError, match="no response"):
        connect(unused_url, timeout=0.3)("/a")


@pytest.mark.parametrize(
    ("scheme", "size", "expected"),
    [
        ("https", 1, NotAcceptedError),
        ("http", 1, UnknownOutcomeError),
        ("http", 16 << 20, UnknownOutcomeError),
    ],
    ids=["handshake", "response", "write"],
)
def test_a_timeout_leaves_the_outcome_unknown_only_after_the_handshake(connect, scheme, size, expected):
    with socket.create_server(("127.0.0.1", 0)) as hanging, pytest.raises(expected, match="no response"):
        connect(f"{scheme}://127.0.0.1:{hanging.getsockname()[1]}", timeout=0.3)("/a", "x" * size)


def test_a_node_that_ends_during_a_request_leaves_the_outcome_unknown(connect):
    with serving() as node, pytest.raises(UnknownOutcomeError):
        put = connect(node.url, timeout=0.3)
        put("/a")
        put("/cut")


def test_a_node_that_has_ended_between_two_calls_has_certainly_not_accepted(connect):
    with serving() as node:
        put = connect(node.url, timeout=0.3)
        put("/a")
    node.peers[0].shutdown(socket.SHUT_RDWR)

    with pytest.raises(NotAcceptedError):
        put("/a")


def test_threads_get_any_number_of_connections_without_a_warning(caplog):
    with serving() as node, Hub("shop", url=node.url) as hub, ThreadPoolExecutor(30) as threads:
        node.barrier = threading.Barrier(30)
        list(threads.map(lambda _: hub.call("PUT", "/together", 1), range(30)))
    assert caplog.messages == []


def run_script(script):
    with serving() as node:
        command = [sys.executable, "-c", script, node.url]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_program_need_not_close_its_clients_in_any_loop_or_child():
    run_script("""
import asyncio, gc, os, sys, warnings
from message_hub import AsyncHub
warnings.filterwarnings("ignore", ".*fork")

async def put(hub):
    await hub.call("PUT", "/a", 1)

async def drop():
    await put(AsyncHub("shop", url=sys.argv[1]))
    gc.collect()

kept = AsyncHub("shop", url=sys.argv[1], timeout=5)
for _ in range(2):
    asyncio.run(put(kept))
    asyncio.run(drop())

loop = asyncio.new_event_loop()
loop.run_until_complete(put(kept))
if os.fork() == 0:
    sys.exit(asyncio.run(put(kept)))
assert os.wait()[1] == 0
loop.run_until_complete(put(kept))
""")


def test_a_blocking_client_of_plain_nodes_loads_neither_aiohttp_nor_certificates():
    run_script("""
import sys
from message_hub import Hub
Hub("shop", url=sys.argv[1]).call("PUT", "/a", 1)
assert not {"aiohttp", "certifi"} & set(sys.modules)
""")
