"""Which proxy a node is reached through. The HTTP libraries do not read networks in NO_PROXY. No I/O."""

import re
from collections.abc import Mapping
from ipaddress import ip_address, ip_network
from urllib.parse import SplitResult, urlsplit


def proxy_for(node: str, proxies: Mapping[str, str]) -> str | None:
    """`proxies` is the result of `urllib.request.getproxies`."""
    url = urlsplit(node)
    proxy = proxies.get(url.scheme) or proxies.get("all")
    exceptions = re.findall(r"[^,\s]+", proxies.get("no", "").lower())
    if not proxy or any(_matches(url, entry) for entry in exceptions):
        return None

    parts = urlsplit(proxy if "://" in proxy else f"http://{proxy}")
    if parts.scheme not in ("http", "https"):
        raise ValueError(f"cannot reach {node} through a {parts.scheme} proxy: add the node to NO_PROXY")
    return parts.geturl()


def _matches(url: SplitResult, entry: str) -> bool:
    entry = entry.removeprefix(f"{url.scheme}://").rstrip("/")
    if entry == "*":
        return True

    port = url.port or (443 if url.scheme == "https" else 80)
    is_bare_ipv6 = entry.count(":") > 1 and not entry.startswith("[")
    host = entry if is_bare_ipv6 else entry.removesuffix(f":{port}").strip("[]")
    try:
        return ip_address(url.hostname or "") in ip_network(host, strict=False)
    except ValueError:
        return f".{url.hostname}".endswith(f".{host.lstrip('*.')}")
