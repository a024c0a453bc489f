"""Which proxy a node is reached through. httpx does not understand networks in NO_PROXY. No I/O."""

import re
from collections.abc import Mapping
from ipaddress import ip_address, ip_network

import httpx


def proxy_for(url: httpx.URL, proxies: Mapping[str, str]) -> str | None:
    """`proxies` is the result of `urllib.request.getproxies`."""
    proxy = proxies.get(url.scheme) or proxies.get("all")
    exceptions = re.findall(r"[^,\s]+", proxies.get("no", "").lower())
    if not proxy or any(_matches(url, entry) for entry in exceptions):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _matches(url: httpx.URL, entry: str) -> bool:
    entry = entry.removeprefix(f"{url.scheme}://").rstrip("/")
    if entry == "*":
        return True

    port = url.port or (443 if url.scheme == "https" else 80)
    is_bare_ipv6 = entry.count(":") > 1 and not entry.startswith("[")
    host = entry if is_bare_ipv6 else entry.removesuffix(f":{port}").strip("[]")
    try:
        return ip_address(url.host) in ip_network(host, strict=False)
    except ValueError:
        return f".{url.host}".endswith(f".{host.lstrip('*.')}")
