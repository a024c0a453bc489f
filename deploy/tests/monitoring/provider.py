"""A real identity provider, `oidc-provider`, and the hub's settings for it."""

from __future__ import annotations

import json
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

AUDIENCE = "message-hub"
# HTTP Basic must encode some of these characters.
CLIENT_SECRET = "a secret: 100% +/="


def new_key() -> str:
    return subprocess.check_output(["openssl", "genrsa", "2048"], text=True)


@dataclass
class Provider:
    """A process of provider.mjs."""

    folder: Path
    # The groups of each account.
    accounts: dict[str, list[str]]
    console_url: str | None
    # If set, all tokens have an address, and only UserInfo says that those of these accounts are verified.
    verified: list[str] | None = None
    # The first one signs.
    keys: list[str] = field(default_factory=lambda: [new_key()])
    port: int = 0
    process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        """For a browser, this is another site than the hub's 127.0.0.1."""
        return f"http://localhost:{self.port}"

    def page(self, html: str) -> str:
        """The address of a page with this content, on another site than the hub."""
        return f"{self.url}/elsewhere?{urllib.parse.urlencode({'html': html})}"

    def start(self) -> None:
        """Starts it and waits until it listens. The next process has the same address."""
        settings = {
            "port": self.port,
            "keys": self.keys,
            "accounts": self.accounts,
            "verified": self.verified,
            "clients": self._clients(),
        }
        file = self.folder / "provider.json"
        file.write_text(json.dumps(settings))

        script = Path(__file__).with_suffix(".mjs")
        self.process = subprocess.Popen(["node", script, file], stdout=subprocess.PIPE)
        assert self.process.stdout is not None
        port = self.process.stdout.readline()
        assert port, "the provider has ended"
        self.port = int(port)

    def _clients(self) -> list[dict[str, object]]:
        """The console, and one for each account, with which it gets tokens without a browser."""
        clients: list[dict[str, object]] = [
            {"client_id": name, "grant_types": ["client_credentials"], "response_types": []}
            for name in self.accounts
        ]
        if self.console_url:
            clients.append({"client_id": AUDIENCE, "redirect_uris": [f"{self.console_url}/ui/sso/callback"]})
        return [{**client, "client_secret": CLIENT_SECRET} for client in clients]

    def stop(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.communicate()
            self.process = None

    def rotate_key(self) -> None:
        """Signs with a new key from now on, and still publishes the old ones."""
        self.keys.insert(0, new_key())
        self.stop()
        self.start()

    def token(self, account: str, audience: str = AUDIENCE) -> str:
        """An access token with the account's groups, and the claim of the scope `services:read`."""
        form = {
            "grant_type": "client_credentials",
            "client_id": account,
            "client_secret": CLIENT_SECRET,
            "resource": f"urn:{audience}",
            "scope": "services:read",
        }
        body = urllib.parse.urlencode(form).encode()
        with urllib.request.urlopen(f"{self.url}/token", body, timeout=20) as response:
            return str(json.load(response)["access_token"])


@contextmanager
def providing(
    folder: Path,
    accounts: dict[str, list[str]],
    console_url: str | None = None,
    verified: list[str] | None = None,
) -> Iterator[Provider]:
    """A running provider."""
    provider = Provider(folder, accounts, console_url, verified)
    try:
        provider.start()
        yield provider
    finally:
        provider.stop()


def table(header: str, **fields: object) -> str:
    """A table in TOML."""
    return f"{header}\n" + "".join(f"{name} = {json.dumps(value)}\n" for name, value in fields.items())


def issuer(provider: Provider, name: str = "company", **fields: object) -> str:
    return table(f"[auth.issuers.{name}]", issuer=provider.url, audience=AUDIENCE, **fields)


def grant(issuer: str = "company", **fields: object) -> str:
    return table("[[auth.grants]]", issuer=issuer, **fields)
