"""The Helm release `hub`, as the manual installs and operates it."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import yaml

from namespace import Manifest, Namespace, eventually
from support import CHART, ROOT, documented

NAME = "hub-message-hub"
NODES = "app.kubernetes.io/name=message-hub"
SCOPES = "cluster:admin,messages:admin,services:register,services:read"


def version_of(chart: Path) -> str:
    return str(yaml.safe_load((chart / "Chart.yaml").read_text())["appVersion"])


def manual(heading: str, block: int = 0) -> str:
    """Commands of docs/kubernetes.md."""
    return documented(heading, "kubernetes")[block]


class Release:
    """The namespace's folder has what a reader of the manual has: the chart, and `my-values.yaml`."""

    def __init__(self, namespace: Namespace, repository: str) -> None:
        self.namespace = namespace
        self.shell = namespace.shell
        self.image = f"{repository}:{version_of(CHART)}"
        self.values: dict[str, Any] = {}

        self.check_out(CHART)
        # Several hubs must fit on a small machine.
        resources = {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}}
        self.set_values(image={"repository": repository}, resources=resources)

    def check_out(self, chart: Path) -> None:
        link = self.namespace.folder / CHART.relative_to(ROOT)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(chart)

    def set_values(self, **values: object) -> None:
        self.values |= values
        (self.namespace.folder / "my-values.yaml").write_text(yaml.safe_dump(self.values))

    def install(self) -> None:
        """The image and the values exist already, so this leaves out the commands that make them."""
        self.shell("\n".join(re.findall(r"^(?:helm|kubectl) .*", manual("Install"), re.M)))
        self.sign_in()
        self.await_voters()

    def sign_in(self) -> None:
        self.namespace.env["MESSAGE_HUB_TOKEN"] = self.token("operator")

    def upgrade(self, **values: object) -> None:
        self.set_values(**values)
        self.shell(manual("Upgrade"))
        self.shell(f"kubectl rollout status statefulset/{NAME}")

    def refusal_of(self, command: str, job: str = "check") -> str:
        """Runs a command that a Job of the chart must refuse; returns the Job's log."""
        before = self.namespace.get(f"statefulset/{NAME}")["spec"]
        error = self.shell(command, expect=1)
        assert f"{NAME}-{job}" in error, error
        assert self.namespace.get(f"statefulset/{NAME}")["spec"] == before

        return self.shell(f"kubectl logs job/{NAME}-{job}")

    def refused_upgrade(self, values: str) -> str:
        return self.refusal_of(f"{manual('Upgrade').strip()} --set {values}")

    def token(self, service: str) -> str:
        command = f"message-hub token --service {service} --scope {SCOPES}"
        return self.shell(f"kubectl exec {NAME}-0 -- {command}").strip()

    def call(self, command: str, pod: int = 0, expect: int = 0) -> str:
        """Runs `message-hub` in a pod, as an operator."""
        in_pod = f"kubectl exec {NAME}-{pod} -- env MESSAGE_HUB_TOKEN=$MESSAGE_HUB_TOKEN"
        return self.shell(f"{in_pod} message-hub {command}", expect=expect)

    def rows(self, command: str) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.call(f"{command} --output jsonl").splitlines()]

    def node_id(self, pod: int) -> int:
        members = self.rows("cluster members")
        (member,) = (member for member in members if member["raft_addr"].startswith(f"{NAME}-{pod}."))
        return int(member["id"])

    def versions(self) -> set[str]:
        return {member["version"] for member in self.rows("cluster members")}

    def pods(self) -> list[Manifest]:
        return list(self.namespace.get(f"pods -l {NODES}")["items"])

    def pod_uids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods()}

    def ready_pods(self) -> set[int]:
        return {
            int(pod["metadata"]["name"].removeprefix(f"{NAME}-"))
            for pod in self.pods()
            if "deletionTimestamp" not in pod["metadata"]
            and any(container["ready"] for container in pod["status"].get("containerStatuses", []))
        }

    def await_voters(self) -> None:
        """Waits until each pod is a ready voter, and there is no other member."""
        count = self.values.get("replicas", 3)

        def roles() -> list[tuple[str, bool]]:
            return [(member["role"], member["live"]) for member in self.rows("cluster members")]

        eventually(f"{count} pods are ready", lambda: self.ready_pods() == set(range(count)))
        eventually(f"{count} nodes vote", lambda: roles() == [("voter", True)] * count)

    def evict(self, pod: int, expect: int = 0) -> str:
        """Does to one pod what `kubectl drain` does."""
        name = f"{NAME}-{pod}"
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        path = f"/api/v1/namespaces/{self.namespace.name}/pods/{name}/eviction"
        return self.shell(f"kubectl create --raw {path} -f -", text=json.dumps(eviction), expect=expect)
