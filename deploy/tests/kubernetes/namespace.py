"""A test's namespace, and a shell whose `kubectl` and `helm` work in it."""

from __future__ import annotations

import json
import os
import secrets
import shlex
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from support import run

# Several pods in a row may each wait for DNS, and for the backoff of a crash loop.
TIMEOUT_SECONDS = 480
Manifest = dict[str, Any]


def eventually(what: str, check: Callable[[], object], seconds: int = TIMEOUT_SECONDS) -> None:
    """Waits until `check` holds. It asks seldom, because each question starts kubectl."""
    deadline = time.monotonic() + seconds
    while not check():
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(2)


class Namespace:
    """Commands run in `folder`, against the context that the caller of the tests has named."""

    def __init__(self, context: str, folder: Path) -> None:
        assert context, "an empty name would select the current context"
        self.name = f"message-hub-test-{secrets.token_hex(4)}"
        self.folder = folder

        self.env = {
            "PATH": f"{folder / 'bin'}:{os.environ['PATH']}",
            # It would override the context.
            "HELM_KUBEAPISERVER": "",
        }
        if files := os.environ.get("KUBECONFIG"):
            self.env["KUBECONFIG"] = ":".join(str(Path(file).resolve()) for file in files.split(":") if file)

        (folder / "bin").mkdir()
        self._wrap("kubectl", shutil.which("kubectl"), f"--context={context}")
        self._wrap("helm", os.environ["HELM"], f"--kube-context={context}")

    def _wrap(self, name: str, program: str | None, context_flag: str) -> None:
        assert program, f"{name} is missing"
        command = shlex.join([program, context_flag, f"--namespace={self.name}"])

        wrapper = self.folder / "bin" / name
        wrapper.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        wrapper.chmod(0o755)

    def shell(self, script: str, text: str | None = None, expect: int = 0) -> str:
        """Runs commands until one fails; returns their output."""
        bash = ("timeout", str(TIMEOUT_SECONDS), "bash", "-euo", "pipefail", "-c", script)
        return run(*bash, env=self.env, cwd=self.folder, text=text, expect=expect)

    def get(self, what: str) -> Manifest:
        return dict(json.loads(self.shell(f"kubectl get {what} -o json")))

    def start_pod(self, name: str, user: int, env: dict[str, str], container: Manifest) -> None:
        """Starts a pod with one container."""
        variables = [{"name": variable, "value": value} for variable, value in env.items()]
        self.start_pod_from(name, user, {"containers": [{"name": name, "env": variables, **container}]})

    def start_pod_from(self, name: str, user: int, given: Manifest) -> None:
        """Starts a pod that Pod Security `restricted` admits, with an empty /data, and waits for it."""
        common = {
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
            "resources": {"requests": {"cpu": "20m", "memory": "32Mi"}, "limits": {"memory": "512Mi"}},
        }
        data = {"name": "data", "mountPath": "/data"}
        containers = [
            {**common, **container, "volumeMounts": [data, *container.get("volumeMounts", [])]}
            for container in given["containers"]
        ]

        spec = {
            **given,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "enableServiceLinks": False,
            "securityContext": {
                "runAsNonRoot": True,
                "runAsUser": user,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": containers,
            "volumes": [{"name": "data", "emptyDir": {}}, *given.get("volumes", [])],
        }
        metadata = {"name": name, "labels": {"app": name}}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}

        self.shell("kubectl create -f -", text=json.dumps(pod))
        self.shell(f"kubectl wait --for=condition=Ready pod/{name} --timeout={TIMEOUT_SECONDS}s")

    def describe(self) -> str:
        """What explains a failure: pods, warnings, and the ends of the logs."""
        return self.shell("""
            kubectl get pods,pvc -o wide
            kubectl events --types=Warning | tail -n 20
            for pod in $(kubectl get pods -o name); do
                echo "== $pod"
                kubectl logs --all-containers --tail=40 "$pod" 2>&1 || true
            done
        """)
