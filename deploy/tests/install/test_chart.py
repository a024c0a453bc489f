"""The Helm chart: each result fits the schemas of Kubernetes, and its pods form a cluster."""

from __future__ import annotations

import json
import os
import re
import tomllib
from functools import partial
from pathlib import Path
from typing import Any

import jsonschema
import kubernetes_validate
import pytest
import yaml

from kubernetes import VERSION, Api
from support import (
    CONFINED,
    KEY,
    ROOT,
    address,
    await_true,
    container,
    deliver_through,
    documented,
    gateway,
    hub,
    in_container,
    passes,
    removed_after,
    run,
    token,
)

HERE = Path(__file__).parent
CHART = ROOT / "deploy/helm/message-hub"
VALUES = sorted((HERE / "values").glob("*.yaml"))
Manifest = dict[str, Any]


def helm(*arguments: str | Path, env: dict[str, str] | None = None, expect: int = 0) -> str:
    return run(os.environ["HELM"], *arguments, env=env, expect=expect)


def render(*options: str | Path, env: dict[str, str] | None = None) -> list[Manifest]:
    text = helm("template", "hub", CHART, "--kube-version", VERSION, *options, env=env)
    return [manifest for manifest in yaml.safe_load_all(text) if manifest]


def one(manifests: list[Manifest], kind: str) -> Manifest:
    found = [manifest for manifest in manifests if manifest["kind"] == kind]
    assert len(found) == 1, f"{len(found)} of kind {kind}"
    return found[0]


def pod(manifests: list[Manifest], number: int) -> tuple[list[str], dict[str, str]]:
    """Arguments and environment of a pod, with the names that Kubernetes fills in."""
    stateful = one(manifests, "StatefulSet")
    name = f"{stateful['metadata']['name']}-{number}"
    program = stateful["spec"]["template"]["spec"]["containers"][0]
    arguments = [argument.replace("$(POD_NAME)", name) for argument in program["args"]]
    return arguments, {entry["name"]: entry.get("value", name) for entry in program["env"]}


def pass_all(nodes: list[str], path: str) -> bool:
    """Whether all nodes pass a probe."""
    return all(passes(address(node) + path) for node in nodes)


def certificates(folder: Path) -> Path:
    """The folder with what the Secret for encryption holds."""
    hub("certs", "--out", str(folder), "--node", "node")
    for made, name in (("node.pem", "tls.crt"), ("node.key", "tls.key"), ("authority.pem", "ca.crt")):
        (folder / made).rename(folder / name)
    return folder


def test_there_are_five_sets_of_values() -> None:
    assert len(VALUES) == 5


@pytest.mark.parametrize("values", VALUES, ids=lambda path: path.stem)
def test_every_result_is_valid(values: Path, tmp_path: Path) -> None:
    helm("lint", "--strict", CHART, "--values", values)
    manifests = render("--values", values)
    assert {"Service", "StatefulSet", "PodDisruptionBudget"} <= {manifest["kind"] for manifest in manifests}
    for manifest in manifests:
        if manifest["apiVersion"] == "monitoring.coreos.com/v1":
            schema = json.loads((HERE / f"schemas/{manifest['kind'].lower()}.json").read_text())
            jsonschema.validate(manifest, schema)
        else:
            kubernetes_validate.validate(manifest, VERSION, strict=True)
    # The program takes what the pods give it.
    arguments, env = pod(manifests, 0)
    secret = [manifest["data"] for manifest in manifests if manifest["kind"] == "Secret"]
    assert bool(secret) == (values.stem != "single")
    mounted = certificates(tmp_path)
    env = {name: value.replace("/tls/", f"{mounted}/") for name, value in env.items()}
    hub("config", "check", *arguments[1:], env={**env, "SECRET_KEY": KEY})


@pytest.mark.parametrize(
    "wrong",
    [
        "replicas=0",
        "replica=3",
        "image.tga=1",
        "secret.values.SECRET_KEY=short",
        "settings.raft=x",
        "service.type=Node",
        "resources.limit.memory=1Gi",
        "affinity.podsAffinity.x=1",
        "networkPolicy.clients[0].podSelecter.x=1",
    ],
)
def test_wrong_values_are_refused(wrong: str) -> None:
    said = helm("template", "hub", CHART, "--set", wrong, expect=1)
    assert "values don't meet the specifications of the schema" in said


def test_a_variable_that_no_node_reads_is_refused() -> None:
    said = helm("template", "hub", CHART, "--set", "secret.values.DATABASE_ULR=postgres://x", expect=1)
    assert "secret.values.DATABASE_ULR: no node reads" in said
    assert "DATABASE_URL, " in said


@pytest.mark.parametrize(
    ("idle", "told"),
    [
        ("secret.existing=keys,secret.values.REDIS_URL=redis://x", "put REDIS_URL into the Secret keys"),
        ("settings.rest.listen=0.0.0.0:80", "settings.rest.listen has no effect"),
        ("settings.raft.expect=5", "settings.raft.expect has no effect"),
        ("settings.node.data=/other", "settings.node.data has no effect"),
        ("tls.secret=hub-tls", "nothing is encrypted"),
        ("replicas=1", ""),
    ],
)
def test_values_without_effect_are_named(idle: str, told: str) -> None:
    notes = helm("install", "hub", CHART, "--dry-run=client", "--set", idle).partition("NOTES:")[2]
    assert told in notes
    assert ("Look at these values" in notes) == bool(told)


def test_no_setting_replaces_one_of_the_chart() -> None:
    wrong = "settings.node.data=/other,settings.node.drain_limit=1h,settings.log.level=debug"
    _, env = pod(render("--set", wrong), 0)
    assert env["MESSAGE_HUB_NODE__DATA"] == "/data/node"
    assert env["MESSAGE_HUB_NODE__DRAIN_LIMIT"] == "30s"
    assert env["MESSAGE_HUB_LOG__LEVEL"] == "debug"


def test_commands_in_a_pod_reach_its_node_when_it_takes_only_https() -> None:
    arguments, env = pod(render("--set", "tls.secret=hub-tls,tls.clients=require"), 0)
    url = env["MESSAGE_HUB_URL"].replace("$(POD_NAME)", env["POD_NAME"])
    assert f"--rest-advertise={url}" in arguments
    assert env["MESSAGE_HUB_CA_FILE"] == "/tls/ca.crt"


def test_every_variable_of_the_program_is_taken() -> None:
    """Those that the program names are those that the chart names."""
    named = re.findall(r"^# Environment: (\w+)(?: or (\w+))?$", hub("config", "default"), re.M)
    variables = sorted(name for names in named for name in names if name)
    text = (CHART / "templates/_checks.tpl").read_text()
    listed = re.search(r'define "message-hub.variables" -}}\n(.*?)\n{{- end', text, re.S)
    assert listed
    assert listed[1].split() == variables
    more = ["MESSAGE_HUB_RAFT__PROFILE", "MESSAGE_HUB_RAFT_PROFILE", "RUST_BACKTRACE", "TOKIO_WORKER_THREADS"]
    values = dict.fromkeys(variables + more, "a value that is long enough for keys")
    data = one(render("--set-json", f"secret.values={json.dumps(values)}"), "Secret")["data"]
    assert set(data) == {*variables, *more}


def test_an_upgrade_keeps_the_generated_key(tmp_path: Path) -> None:
    def key(*options: str, env: dict[str, str] | None = None) -> str:
        return str(one(render(*options, env=env), "Secret")["data"]["SECRET_KEY"])

    assert key() != key(), "the key is generated"
    with Api("hub", "hub-message-hub", {"SECRET_KEY": KEY}) as api:
        env = {"KUBECONFIG": str(api.kubeconfig(tmp_path))}
        known = key("--dry-run=server", "--disable-openapi-validation", env=env)
        assert known == api.encoded["SECRET_KEY"]
        api.shutdown()


def test_the_chart_has_the_version_of_the_program() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert (chart["version"], chart["appVersion"]) == (version, version)


def test_the_rules_are_those_of_prometheus() -> None:
    def rules(folder: Path) -> dict[str, str]:
        return {path.name: path.read_text() for path in folder.glob("*.rules.yml")}

    originals = rules(ROOT / "deploy/prometheus")
    copy = "cp deploy/prometheus/*.rules.yml deploy/helm/message-hub/rules/"
    assert originals == rules(CHART / "rules"), f"update the chart: {copy}"
    rendered = one(render("--set", "monitoring.prometheusRule=true"), "PrometheusRule")["spec"]["groups"]
    assert rendered == [
        group for _, text in sorted(originals.items()) for group in yaml.safe_load(text)["groups"]
    ]


def test_the_pods_form_a_cluster(image: str) -> None:
    """Docker stands in for the kubelet: names, volumes of the pods' group, probes."""
    manifests = render()
    program = one(manifests, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
    with (
        removed_after("network") as networks,
        removed_after("volume") as volumes,
        removed_after("container") as nodes,
    ):
        networks.append(run("docker", "network", "create", f"{re.sub('[^a-z0-9]', '-', image)}-pods").strip())
        for number in range(3):
            arguments, env = pod(manifests, number)
            host = next(word for word in arguments if word.startswith("--raft-advertise="))
            alias = host.removeprefix("--raft-advertise=").removesuffix(":8300")
            volumes.append(run("docker", "volume", "create").strip())
            own = ("--user", "0", "--entrypoint", "sh", "-v", f"{volumes[-1]}:/data:nocopy")
            in_container(*own, image, "-c", "chown 0:65532 /data && chmod 2775 /data")
            given = [f"--env={name}={value}" for name, value in {**env, "SECRET_KEY": KEY}.items()]
            place = ("--network", networks[0], "--network-alias", alias, "-p", "127.0.0.1::8200")
            nodes.append(
                container(*CONFINED, *given, *place, "-v", f"{volumes[-1]}:/data:nocopy", image, *arguments)
            )
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            await_true(
                f"all pass the {probe}",
                partial(pass_all, nodes, program[probe]["httpGet"]["path"]),
            )
        deliver_through([address(node) for node in nodes], token(nodes[0]), gateway(nodes[0]))
        run("docker", "exec", nodes[0], *program["lifecycle"]["preStop"]["exec"]["command"])


def test_a_backup_is_restored_into_the_first_pod(image: str, tmp_path: Path) -> None:
    """The first pod waits for its data. The command that gives it stands in docs/backup.md."""
    first = one(render("--set", "restore=true"), "StatefulSet")["spec"]["template"]["spec"]["initContainers"][
        0
    ]
    entrypoint, *arguments = first["command"]
    with removed_after("volume") as volumes, removed_after("container") as pods:
        node = container(*CONFINED, "-e", f"SECRET_KEY={KEY}", "-p", "127.0.0.1::8200", image)
        pods.append(node)
        await_true("the node is ready", lambda: passes(f"{address(node)}/readyz"))
        backup = tmp_path / "hub.backup"
        env = {"MESSAGE_HUB_TOKEN": token(node), "MESSAGE_HUB_URL": address(node)}
        hub("services", "register", "kept", "http://kept.invalid:9000", env=env)
        hub("backup", "save", str(backup), env=env)

        volumes.append(run("docker", "volume", "create").strip())
        place = ("-v", f"{volumes[0]}:/data", "--entrypoint", entrypoint)
        assert in_container("-e", "POD_NAME=hub-1", *place, image, *arguments) == ""
        pods.append(container(*CONFINED, "-e", "POD_NAME=hub-0", *place, image, *arguments))
        command = documented("On Kubernetes", "backup")[1]
        restore = re.search(r"-c restore -- (.*?) < hub.backup$", command.replace("\\\n", ""), re.M)
        assert restore
        run("bash", "-euc", f"docker exec -i {pods[1]} {restore[1]} < {backup}")
        assert run("docker", "wait", pods[1]).strip() == "0"
        data = ("-v", f"{volumes[0]}:/data", "-e", "MESSAGE_HUB_NODE__DATA=/data/node")
        pods.append(container(*CONFINED, *data, "-e", f"SECRET_KEY={KEY}", "-p", "127.0.0.1::8200", image))
        await_true("the restored node is ready", lambda: passes(f"{address(pods[2])}/readyz"))
        assert "kept" in hub("services", "list", env={**env, "MESSAGE_HUB_URL": address(pods[2])})
