"""As much of a Kubernetes API as Helm needs to look a Secret up."""

from __future__ import annotations

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

VERSION = "1.34"
# What the chart renders, so that Helm finds each kind.
KINDS = {
    "v1": ["ConfigMap", "Pod", "Secret", "Service"],
    "apps/v1": ["StatefulSet"],
    "batch/v1": ["Job"],
    "networking.k8s.io/v1": ["NetworkPolicy"],
    "policy/v1": ["PodDisruptionBudget"],
}


def resources(version: str) -> dict[str, Any]:
    """The resources of one API version."""
    found = [
        {"name": f"{kind.lower()}s", "singularName": "", "namespaced": True, "kind": kind, "verbs": ["get"]}
        for kind in KINDS[version]
    ]
    return {"kind": "APIResourceList", "groupVersion": version, "resources": found}


def groups() -> list[dict[str, Any]]:
    """The groups besides the core."""
    versions = [{"groupVersion": version, "version": "v1"} for version in KINDS if "/" in version]
    return [
        {"name": one["groupVersion"].split("/")[0], "versions": [one], "preferredVersion": one}
        for one in versions
    ]


class Api(ThreadingHTTPServer):
    """Knows one Secret in the namespace `default`, which Helm made for a release, and none in `empty`."""

    daemon_threads = True

    def __init__(self, release: str, name: str, data: dict[str, str]) -> None:
        self.encoded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
        metadata = {
            "name": name,
            "namespace": "default",
            "labels": {"app.kubernetes.io/managed-by": "Helm", "helm.sh/chart": "message-hub-0.7.0"},
            "annotations": {
                "meta.helm.sh/release-name": release,
                "meta.helm.sh/release-namespace": "default",
            },
        }
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": self.encoded}
        major, minor = VERSION.split(".")
        self.answers: dict[str, Any] = {
            "/version": {"major": major, "minor": minor, "gitVersion": f"v{VERSION}.0"},
            "/api": {"kind": "APIVersions", "versions": ["v1"]},
            "/apis": {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups()},
            "/api/v1/namespaces/empty/secrets": {"apiVersion": "v1", "kind": "SecretList", "items": []},
            "/api/v1/namespaces/default/secrets": {
                "apiVersion": "v1",
                "kind": "SecretList",
                "items": [secret],
            },
            f"/api/v1/namespaces/default/secrets/{name}": secret,
        }
        for version in KINDS:
            self.answers[f"/{'apis' if '/' in version else 'api'}/{version}"] = resources(version)
        super().__init__(("127.0.0.1", 0), _Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def kubeconfig(self, folder: Path) -> Path:
        """A configuration file that leads here."""
        url = f"http://127.0.0.1:{self.server_port}"
        path = folder / "kubeconfig"
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": url}}],
            "users": [{"name": "test", "user": {}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        path.write_text(json.dumps(config))
        return path


class _Handler(BaseHTTPRequestHandler):
    server: Api

    def do_GET(self) -> None:
        answer = self.server.answers.get(self.path.partition("?")[0])
        status = 200 if answer else 404
        missing = {
            "kind": "Status",
            "apiVersion": "v1",
            "status": "Failure",
            "reason": "NotFound",
            "code": 404,
        }
        body = json.dumps(answer or missing).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Says nothing."""
