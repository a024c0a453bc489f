"""`docker compose up`: the commands of docs/install.md, as they stand there."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from owner import owner_label
from support import deliver_through, documented, gateway, run

NODES = ["node-1", "node-2", "node-3"]


class Project:
    """A copy of the project with ports and images of its own."""

    def __init__(self, deployment: Path, program: Path, base: str) -> None:
        self.name = f"message-hub-{uuid.uuid4().hex[:8]}"
        self.folder = deployment / "compose"
        self.env = {"COMPOSE_PROJECT_NAME": self.name, "MESSAGE_HUB_IMAGE": f"{self.name}-image"}
        build = {
            "context": str(program.parent),
            "dockerfile": str(deployment / "docker/Dockerfile"),
            "args": {"BINARY": "message-hub", "BASE": base},
            "labels": {"message-hub.test": self.name},
        }
        nodes: dict[str, dict[str, Any]] = {node: {"PORTS": "own"} for node in NODES}
        nodes[NODES[0]]["build"] = build
        backends = {
            name: {"image": f"message-hub/{name}"} for name in ("postgres:17", "rabbitmq:4", "redis:8")
        }
        services = nodes | {name.split(":")[0]: service for name, service in backends.items()}
        owned = {name: {**service, "labels": [owner_label()]} for name, service in services.items()}
        text = yaml.safe_dump({"services": owned})
        # The tag replaces the list of ports; without it, this one would be added.
        text = text.replace("PORTS: own", "ports: !override ['127.0.0.1::8200']")
        (self.folder / "compose.override.yaml").write_text(text)

    def sh(self, commands: str) -> str:
        """Runs commands of the documentation."""
        return run("bash", "-euc", commands, cwd=self.folder.parents[1], env=self.env)

    def compose(self, *arguments: str, expect: int = 0) -> str:
        return run("docker", "compose", *arguments, cwd=self.folder, env=self.env, expect=expect)

    def token(self) -> str:
        """The token that the documentation makes."""
        making = documented("Docker Compose")[1].split("docker compose exec -e")[0]
        return self.sh(f"cd deploy/compose\n{making}\necho $MESSAGE_HUB_TOKEN").strip()

    def deliver(self) -> None:
        """Sends a message through each node."""
        token = self.token()
        nodes = ["http://" + self.compose("port", node, "8200").strip() for node in NODES]
        deliver_through(nodes, token, gateway(self.compose("ps", "-q", NODES[0]).strip()))


@pytest.fixture
def project(deployment: Path, program: Path, base: str) -> Iterator[Project]:
    project = Project(deployment, program, base)
    yield project
    project.env |= {"SECRET_KEY": "so that the file can be read", "BACKEND_PASSWORD": "likewise"}
    project.compose("--profile", "*", "down", "--volumes", "--timeout", "1")
    images = run("docker", "images", "-q", "--filter", f"label=message-hub.test={project.name}").split()
    for image in set(images):
        run("docker", "rmi", "-f", image)


def test_three_nodes_form_by_themselves_and_are_updated_one_by_one(project: Project) -> None:
    start, _, update = documented("Docker Compose")
    project.sh(start)
    project.deliver()
    before = project.compose("ps", "-q").split()
    assert len(before) == 3
    dockerfile = project.folder.parent / "docker/Dockerfile"
    dockerfile.write_text(dockerfile.read_text() + "LABEL changed=yes\n")
    project.sh(f"cd deploy/compose\n{update}")
    assert not set(before) & set(project.compose("ps", "-q").split())
    project.deliver()

    project.env["MESSAGE_HUB_TOKEN"] = project.token()
    save, restore = documented("With Docker Compose", "backup")
    project.sh(save)
    said = project.sh(restore.replace("message-hub_node", f"{project.name}_node"))
    assert "receiver" in project.compose(
        "exec", "-e", "MESSAGE_HUB_TOKEN", "node-2", "message-hub", "services", "list"
    ), said
    project.deliver()


@pytest.mark.extended
def test_a_running_cluster_is_encrypted(project: Project) -> None:
    project.sh(documented("Docker Compose")[0])
    allow, require = documented("With Docker Compose", "encryption")
    project.sh(allow.replace("encrypted.yaml", "encrypted.yaml:compose.override.yaml"))
    project.deliver()
    project.sh(require)
    project.env["MESSAGE_HUB_TOKEN"] = project.token()
    status = project.compose("exec", "-e", "MESSAGE_HUB_TOKEN", "node-2", "message-hub", "cluster", "status")
    assert status.count("require") >= len(NODES), status


@pytest.mark.extended
def test_the_production_profile_uses_its_servers(project: Project) -> None:
    project.sh(documented("With PostgreSQL, RabbitMQ and Redis")[0])
    project.deliver()
    count = "SELECT count(*) FROM messages"
    assert project.compose("exec", "postgres", "psql", "-U", "message_hub", "-Atc", count).strip() == "3"
    assert "message-hub.receiver" in project.compose(
        "exec", "rabbitmq", "rabbitmqctl", "-q", "list_queues", "name"
    )


def test_a_missing_key_is_explained(project: Project) -> None:
    said = project.compose("config", "-q", expect=15)
    assert "echo SECRET_KEY=$(openssl rand -hex 32) >> .env" in said


def test_production_without_a_password_is_refused(project: Project) -> None:
    def config(settings: str, expect: int = 0) -> str:
        (project.folder / ".env").write_text(f"SECRET_KEY=for-this-test\n{settings}\n")
        return project.compose("config", expect=expect)

    for profiles in ("production", "production,monitoring"):
        said = config(f"COMPOSE_PROFILES={profiles}", expect=14)
        assert "echo BACKEND_PASSWORD=$(openssl rand -hex 16) >> .env" in said
        assert "@postgres/" in config(f"COMPOSE_PROFILES={profiles}\nBACKEND_PASSWORD=word")
    assert "@postgres/" not in config("COMPOSE_PROFILES=monitoring")


def test_monitoring_reads_the_files_of_the_project(project: Project) -> None:
    (project.folder / ".env").write_text("SECRET_KEY=for-this-test\nCOMPOSE_PROFILES=monitoring\n")
    services = json.loads(project.compose("config", "--format", "json"))["services"]
    bound = {
        Path(volume["source"]).relative_to(project.folder.parent)
        for name in ("prometheus", "grafana")
        for volume in services[name]["volumes"]
        if volume["type"] == "bind"
    }
    assert bound == {Path("prometheus"), Path("grafana/provisioning"), Path("grafana/dashboards")}
