"""The image: confined as tightly as Docker can, with its volume, its labels and its health check."""

from __future__ import annotations

import json
import re
import tomllib
import urllib.request

from support import (
    CONFINED,
    KEY,
    NOTICES,
    ROOT,
    address,
    await_true,
    container,
    deliver_through,
    gateway,
    in_container,
    passes,
    removed_after,
    run,
    token,
)


def state(node: str, field: str) -> str:
    return run("docker", "inspect", "--format", f"{{{{.State.{field}}}}}", node).strip()


def log(node: str) -> str:
    return run("sh", "-c", f"docker logs {node} 2>&1")


def start(image: str, volume: str, *options: str) -> str:
    quick = ("--health-interval", "1s", "-e", f"SECRET_KEY={KEY}", "-p", "127.0.0.1::8200")
    return container(*CONFINED, *quick, "-v", volume, *options, image)


def await_ready(node: str) -> None:
    """The image's health check shows only that the process is alive."""
    await_true("it is healthy", lambda: state(node, "Health.Status") == "healthy")
    await_true("it is ready", lambda: passes(f"{address(node)}/readyz"), state=lambda: log(node))


def test_a_confined_container_delivers_and_keeps_its_messages(image: str) -> None:
    with removed_after("volume") as volumes, removed_after("container") as nodes:
        volumes.append(run("docker", "volume", "create").strip())
        nodes.append(start(image, f"{volumes[0]}:/data"))
        await_ready(nodes[0])
        deliver_through([address(nodes[0])], token(nodes[0]), gateway(nodes[0]))
        run("docker", "stop", "-t", "40", nodes[0])
        assert state(nodes[0], "ExitCode") == "0"

        nodes.append(start(image, f"{volumes[0]}:/data"))
        await_ready(nodes[1])
        listed = run("docker", "exec", "-e", f"MESSAGE_HUB_TOKEN={token(nodes[1])}", nodes[1],
                     "message-hub", "messages", "list", "-o", "json")  # fmt: skip
        assert [message["target_service"] for message in json.loads(listed)["items"]] == ["receiver"]


def test_the_flags_of_the_design_guide_deliver_and_a_new_container_has_the_services(image: str) -> None:
    with removed_after("container") as containers:

        def backend(*arguments: str) -> str:
            containers.append(container(*arguments))
            field = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
            return run("docker", "inspect", "-f", field, containers[-1]).strip()

        postgres = backend("-e", "POSTGRES_PASSWORD=word", "message-hub/postgres:17")
        login = ("-e", "RABBITMQ_DEFAULT_USER=hub", "-e", "RABBITMQ_DEFAULT_PASS=word")
        rabbitmq = backend(*login, "message-hub/rabbitmq:4")
        redis = backend("message-hub/redis:8", "redis-server", "--requirepass", "word")
        flags = (
            *("-p", "127.0.0.1::8000"),
            *("-e", f"DATABASE_URL=postgresql+asyncpg://postgres:word@{postgres}:5432/postgres"),
            *("-e", f"REDIS_URL=redis://:word@{redis}:6379/0"),
            *("-e", f"RABBITMQ_URL=amqp://hub:word@{rabbitmq}:5672/"),
            *("-e", f"SECRET_KEY={KEY}"),
        )
        containers.append(first := container(*flags, image))
        url = address(first, 8000)

        def uses_all_backends() -> bool:
            if not passes(f"{url}/health"):
                return False
            with urllib.request.urlopen(f"{url}/health", timeout=30) as response:
                checks = json.load(response)["checks"]
            return all(checks[name]["status"] == "ok" for name in ("store", "broker", "cache"))

        await_true("all backends answer", uses_all_backends, seconds=300, state=lambda: log(first))
        deliver_through([url], token(first), gateway(first))
        run("docker", "stop", "-t", "40", first)
        took_over = "goes on with the control state in the database"
        assert took_over not in log(first)

        containers.append(second := container(*flags, image))
        ready = f"{address(second, 8000)}/readyz"
        await_true("it is ready", lambda: passes(ready), state=lambda: log(second))
        assert took_over in log(second)
        hub = ("docker", "exec", "-e", f"MESSAGE_HUB_TOKEN={token(second)}", second, "message-hub")
        assert json.loads(run(*hub, "services", "get", "receiver", "-o", "json"))["name"] == "receiver"


def test_any_user_may_run_it_on_a_volume_of_its_own(image: str) -> None:
    with removed_after("volume") as volumes, removed_after("container") as nodes:
        volumes.append(run("docker", "volume", "create").strip())
        as_root = ("--user", "0", "--entrypoint", "chown", "-v", f"{volumes[0]}:/data:nocopy")
        in_container(*as_root, image, "1234:1234", "/data")
        nodes.append(start(image, f"{volumes[0]}:/data:nocopy", "--user", "1234:1234"))
        await_ready(nodes[0])


def test_schedules_know_time_zones_without_the_files_of_the_system(image: str) -> None:
    with removed_after("volume") as volumes, removed_after("container") as nodes:
        volumes.append(run("docker", "volume", "create").strip())
        nodes.append(start(image, f"{volumes[0]}:/data", "--tmpfs", "/usr/share/zoneinfo"))
        await_ready(nodes[0])
        hub = ("docker", "exec", "-e", f"MESSAGE_HUB_TOKEN={token(nodes[0])}", nodes[0], "message-hub")
        run(*hub, "services", "register", "reports", "--mode", "pull")
        timing = ("--cron", "30 2 1 7 *", "--time-zone", "Europe/Berlin")
        shown = run(
            *hub, "schedules", "set", "july", *timing, "--target", "reports", "--type", "t", "-o", "json"
        )
        assert json.loads(shown)["next_runs"][0].endswith("-07-01T02:30:00+02:00")


def test_it_says_what_it_is(image: str) -> None:
    manifest = tomllib.loads((ROOT / "Cargo.toml").read_text())
    version = manifest["workspace"]["package"]["version"]
    config = json.loads(run("docker", "image", "inspect", image))[0]["Config"]
    assert config["Labels"]["org.opencontainers.image.version"] == version
    assert in_container(image, "--version") == f"message-hub {version}\n"
    assert config["User"] == "65532:65532"
    assert list(config["Volumes"]) == ["/data"]
    # What builds the image compiles with the version that the project asks for.
    rust = manifest["workspace"]["package"]["rust-version"]
    assert re.search(
        rf"^ARG RUST=rust:{re.escape(rust)}-", (ROOT / "deploy/docker/Dockerfile").read_text(), re.M
    )


def test_its_user_can_read_the_licences(image: str) -> None:
    read = ("--entrypoint", "cat", "--workdir", "/usr/share/doc/message-hub", image)
    assert in_container(*read, "LICENSE", NOTICES) == (ROOT / "LICENSE").read_text() + "The notices.\n"


def test_a_node_without_a_key_says_what_to_do(image: str) -> None:
    said = in_container(*CONFINED, image, expect=2)
    assert "HUB-2002" in said
    assert "openssl rand" in said
