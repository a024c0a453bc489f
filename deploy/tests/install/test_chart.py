"""The Helm chart: each result fits the schemas of Kubernetes, and its pods form a cluster."""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import shutil
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import jsonschema
import kubernetes_validate
import pytest
import yaml

from kubernetes_api import VERSION, Api
from support import (
    CHART,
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
    released_chart,
    removed_after,
    run,
    token,
)

HERE = Path(__file__).parent
VALUES = sorted((HERE / "values").glob("*.yaml"))
# One from the ranges that OpenShift gives to namespaces.
ASSIGNED_ID = 1_000_680_000
SERVICE = "hub-message-hub.default.svc"
Manifest = dict[str, Any]


def helm(*arguments: str | Path, env: dict[str, str] | None = None, expect: int = 0) -> str:
    return run(os.environ["HELM"], *arguments, env=env, expect=expect)


def render(*options: str | Path, env: dict[str, str] | None = None, chart: Path = CHART) -> list[Manifest]:
    text = helm("template", "hub", chart, "--kube-version", VERSION, *options, env=env)
    return [manifest for manifest in yaml.safe_load_all(text) if manifest]


def hook_of(manifest: Manifest) -> str:
    return str(manifest["metadata"].get("annotations", {}).get("helm.sh/hook", ""))


def one(manifests: list[Manifest], kind: str) -> Manifest:
    """The only manifest of a kind. Of the Jobs, it is the one before an upgrade."""
    found = [
        manifest for manifest in manifests if manifest["kind"] == kind and hook_of(manifest) != "pre-rollback"
    ]
    assert len(found) == 1, f"{len(found)} of kind {kind}"
    return found[0]


def template(manifests: list[Manifest], kind: str = "StatefulSet") -> Manifest:
    """The pod template of the nodes, or of the Job."""
    return dict(one(manifests, kind)["spec"]["template"])


def all_pods(manifests: list[Manifest]) -> list[Manifest]:
    """The pods of the nodes, the upgrade check, a recovery and the test."""
    templates = [template(manifests, kind) for kind in ("StatefulSet", "Job", "Deployment")]
    return [*templates, one(manifests, "Pod")]


def secret(manifests: list[Manifest], name: str = "hub-message-hub") -> Manifest:
    return one([manifest for manifest in manifests if manifest["metadata"]["name"] == name], "Secret")


def environment(program: Manifest, pod_name: str) -> dict[str, str]:
    """A container's variables, except those from Secrets, with the name that Kubernetes fills in."""
    given = {entry["name"]: entry["value"] for entry in program["env"] if "value" in entry}
    filled = {name: value.replace("$(POD_NAME)", pod_name) for name, value in given.items()}
    return {"POD_NAME": pod_name, **filled}


def pod(manifests: list[Manifest], number: int) -> tuple[list[str], dict[str, str]]:
    """Arguments and environment of a pod, with the names that Kubernetes fills in."""
    stateful = one(manifests, "StatefulSet")
    name = f"{stateful['metadata']['name']}-{number}"
    program = stateful["spec"]["template"]["spec"]["containers"][0]
    peers = one(manifests, "ConfigMap")
    assert {"configMapRef": {"name": peers["metadata"]["name"]}} in program["envFrom"]
    return program["args"], {**peers.get("data", {}), **environment(program, name)}


def pass_all(nodes: list[str], path: str) -> bool:
    """Whether all nodes pass a probe."""
    return all(passes(address(node) + path) for node in nodes)


def certificates(folder: Path, node: str = "node") -> Path:
    """The folder with what the Secret for encryption holds."""
    hub("certs", "--out", str(folder), "--node", node)
    for made, name in ((f"{node}.pem", "tls.crt"), (f"{node}.key", "tls.key"), ("authority.pem", "ca.crt")):
        (folder / made).rename(folder / name)
    return folder


def test_there_are_seven_sets_of_values() -> None:
    assert len(VALUES) == 7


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
    assert any(manifest["kind"] == "Secret" for manifest in manifests) == (values.stem != "single")

    # The program takes what the pods give it. A command in a pod gets no flags, so `serve` must need none.
    arguments, env = pod(manifests, 0)
    assert arguments == ["serve"]
    mounted = certificates(tmp_path)
    env = {name: value.replace("/tls/", f"{mounted}/") for name, value in env.items()}
    hub("config", "check", env={**env, "SECRET_KEY": KEY})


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
        "settings.auth.grants.issuer=cluster",
        "settings.auth.issuers.company=https://login.example.com",
        "serviceAccountIssuer=true",
        "podLabels.version=1",
        "extraContainers[0].name=message-hub,extraContainers[0].image=proxy",
        "extraVolumes[0].name=data",
        "extraVolumeMounts[0].name=without-a-path",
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
    _, env = pod(render("--set", "tls.secret=hub-tls,tls.clients=require"), 0)
    assert env["MESSAGE_HUB_URL"] == env["MESSAGE_HUB_REST__ADVERTISE"] == f"https://{host(0)}:8200"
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
    data = secret(render("--set-json", f"secret.values={json.dumps(values)}"))["data"]
    assert set(data) == {*variables, *more}


@pytest.mark.parametrize("found", ["hub-message-hub", "hub-message-hub-kept-key"])
def test_an_upgrade_and_a_new_install_keep_the_generated_key(found: str, tmp_path: Path) -> None:
    def key(*options: str, env: dict[str, str] | None = None) -> str:
        return str(secret(render(*options, env=env))["data"]["SECRET_KEY"])

    assert key() != key(), "the key is generated"
    with Api("hub", found, {"SECRET_KEY": KEY}) as api:
        env = {"KUBECONFIG": str(api.kubeconfig(tmp_path))}
        known = key("--dry-run=server", "--disable-openapi-validation", env=env)
        assert known == api.encoded["SECRET_KEY"]
        api.shutdown()


def test_only_the_key_outlives_an_uninstall() -> None:
    kept = [
        list(manifest["data"])
        for manifest in render("--values", HERE / "values/production.yaml")
        if "helm.sh/resource-policy" in manifest["metadata"].get("annotations", {})
    ]
    assert kept == [["SECRET_KEY"]]


@pytest.mark.parametrize(
    ("options", "refusal"),
    [
        ("", "An earlier installation left DATABASE_URL"),
        ("--set secret.values.DATABASE_URL=postgres://new", ""),
        ("--is-upgrade", ""),
        ("--is-upgrade --set secret.existing=hub-message-hub", "Helm would delete the Secret"),
    ],
)
def test_an_installed_secret_is_neither_inherited_nor_deleted_by_accident(
    options: str, refusal: str, tmp_path: Path
) -> None:
    online = ("--dry-run=server", "--disable-openapi-validation", *options.split())

    with Api("hub", "hub-message-hub", {"SECRET_KEY": KEY, "DATABASE_URL": "postgres://old"}) as api:
        env = {"KUBECONFIG": str(api.kubeconfig(tmp_path))}
        assert refusal in helm("template", "hub", CHART, *online, env=env, expect=1 if refusal else 0)
        api.shutdown()


def guards_the_key(manifests: list[Manifest]) -> bool:
    (check,) = template(manifests, "Job")["spec"]["containers"]
    return any(entry["name"] == "KEY_TO_BE_REPLACED" for entry in check["env"])


def test_only_a_key_that_the_next_rendering_would_replace_is_locked(tmp_path: Path) -> None:
    def is_locked(manifests: list[Manifest]) -> bool:
        immutable = bool(secret(manifests).get("immutable"))
        assert guards_the_key(manifests) == immutable
        return immutable

    assert is_locked(render()), "Argo CD renders without a cluster"
    assert not is_locked(render("--set", f"secret.values.SECRET_KEY={KEY}"))
    assert not guards_the_key(render("--set", "secret.existing=keys"))
    with Api("hub", "hub-message-hub", {"SECRET_KEY": KEY}) as api:
        env = {"KUBECONFIG": str(api.kubeconfig(tmp_path))}
        for namespace in ("default", "empty"):
            online = ("--dry-run=server", "--disable-openapi-validation", "--namespace", namespace)
            assert not is_locked(render(*online, env=env))
        api.shutdown()


def test_a_sync_that_would_replace_the_key_is_refused_with_the_cure() -> None:
    manifests = render()
    check = template(manifests, "Job")["spec"]["containers"][0]
    variable = check["env"][-1]
    installed = {"name": secret(manifests)["metadata"]["name"], "key": "SECRET_KEY", "optional": True}
    assert variable["valueFrom"]["secretKeyRef"] == installed
    said = run(*check["command"], env={variable["name"]: KEY}, expect=1)
    assert "set secret.existing" in said
    assert KEY not in said


def check_with_stub(states: str, folder: Path, refused: bool, **env: str) -> str:
    """Runs the upgrade check with a program for which only hosts called `down` are unready."""
    stub = folder / "message-hub"
    stub.write_text('#!/bin/sh\ncase "$*" in *//down*) exit 5 ;; esac\n')
    stub.chmod(0o755)

    (check,) = template(render(), "Job")["spec"]["containers"]
    env = {"PATH": f"{folder}:{os.environ['PATH']}", "NEXT_POD": "down", **env}
    return run(*check["command"], *states.split(), env=env, expect=int(refused))


@pytest.mark.parametrize(
    ("states", "refused"),
    [
        ("up up up", False),
        ("down up up", True),
        ("up down up", True),
        ("up up down", False),
        ("down down down", False),
        ("up", False),
        ("up up up down down", False),
        ("down up up up", True),
        ("down up up up up", False),
        ("down up down up up", True),
    ],
)
def test_an_upgrade_is_refused_if_unready_pods_would_cost_the_majority(
    states: str, refused: bool, tmp_path: Path
) -> None:
    said = check_with_stub(states, tmp_path, refused)
    assert ("no majority" in said) == refused


@pytest.mark.parametrize(("states", "refused"), [("up up down", True), ("down down up", False)])
def test_a_recovery_is_refused_while_most_pods_are_ready(states: str, refused: bool, tmp_path: Path) -> None:
    said = check_with_stub(states, tmp_path, refused, RECOVER="hub-message-hub-2")
    assert ("recover would stop all nodes" in said) == refused


def test_a_ready_pod_is_not_scaled_away_even_if_nobody_lists_the_members(tmp_path: Path) -> None:
    assert "would stop up-1" in check_with_stub("up", tmp_path, refused=True, NEXT_POD="up-1")


def test_a_rollback_passes_with_unready_pods_but_stops_no_member(tmp_path: Path) -> None:
    check_with_stub("down up up", tmp_path, refused=False, HOOK="pre-rollback")

    said = check_with_stub("up", tmp_path, refused=True, HOOK="pre-rollback", NEXT_POD="up-1")
    assert "while this rollback is pending" in said


def test_the_check_gets_the_new_settings_and_secret_values() -> None:
    manifests = render("--values", HERE / "values/production.yaml")
    (node,) = template(manifests)["spec"]["containers"]
    (check,) = template(manifests, "Job")["spec"]["containers"]
    assert environment(node, "pod").items() <= environment(check, "pod").items()

    copy = secret(manifests, check["envFrom"][0]["secretRef"]["name"])
    assert copy["data"] == secret(manifests)["data"]
    assert hook_of(copy) == "pre-upgrade,pre-rollback"


def test_the_check_waits_for_none_of_the_extra_volumes() -> None:
    volumes = [
        {"name": "ca", "configMap": {"name": "ca"}},
        {"name": "keys", "projected": {"sources": [{"secret": {"name": "keys"}}]}},
        {"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}},
    ]
    manifests = render("--set-json", f"extraVolumes={json.dumps(volumes)}")
    assert template(manifests)["spec"]["volumes"] == volumes

    _, ca, keys, backups = template(manifests, "Job")["spec"]["volumes"]
    assert ca["configMap"]["optional"]
    assert keys["projected"]["sources"][0]["secret"]["optional"]
    assert backups == {"name": "backups", "emptyDir": {}}


def test_every_container_has_the_resources_that_a_quota_demands() -> None:
    manifests = render("--values", HERE / "values/placed.yaml", "--set", "restore=true,recover=messages-0")

    for spec in (found["spec"] for found in all_pods(manifests)):
        for program in spec["containers"] + spec.get("initContainers", []):
            assert program["resources"].keys() == {"requests", "limits"}, program["name"]


def test_the_restore_container_gets_the_database_and_the_key_of_the_nodes() -> None:
    spec = template(render("--set", "restore=true"), "StatefulSet")["spec"]

    (secret,) = spec["initContainers"][0]["envFrom"]
    assert "secretRef" in secret
    assert secret in spec["containers"][0]["envFrom"]


def test_a_recovery_stops_the_nodes_and_mounts_the_named_volume() -> None:
    manifests = render("--set", "recover=hub-message-hub-2")
    kubernetes_validate.validate(one(manifests, "Deployment"), VERSION, strict=True)
    assert one(manifests, "StatefulSet")["spec"]["replicas"] == 0

    (volume,) = template(manifests, "Deployment")["spec"]["volumes"]
    assert volume["persistentVolumeClaim"]["claimName"] == "data-hub-message-hub-2"


def test_empty_pods_found_no_cluster_of_their_own_after_a_recovery(image: str) -> None:
    name = "hub-message-hub-join"
    (join,) = (
        found for found in render("--set", "recover=hub-message-hub-2") if found["metadata"]["name"] == name
    )
    assert join["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"

    manifests = render()
    (node,) = template(manifests)["spec"]["containers"]
    assert {"configMapRef": {"name": name, "optional": True}} in node["envFrom"]

    env = {**join["data"], "MESSAGE_HUB_RAFT__JOIN_TIMEOUT": "5s"}
    options = [f"--env={variable}={value}" for variable, value in env.items()]
    with pods_of(image) as kubelet:
        first, _ = (kubelet.start(manifests, number, *options) for number in (0, 1))
        log = partial(run, "sh", "-c", f"docker logs {first} 2>&1")
        await_true("the first pod gives up", lambda: "HUB-2009" in log(), state=log)


def test_a_recovery_of_an_unknown_pod_is_refused() -> None:
    assert "is no pod of this release" in helm("template", "hub", CHART, "--set", "recover=other-0", expect=1)


def test_an_unready_pod_can_be_evicted() -> None:
    assert one(render(), "PodDisruptionBudget")["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow"


def test_the_check_runs_before_an_upgrade_and_a_rollback_unless_it_is_switched_off() -> None:
    hooks = {hook_of(manifest) for manifest in render() if manifest["kind"] == "Job"}
    assert hooks == {"pre-upgrade", "pre-rollback"}
    assert "Job" not in {manifest["kind"] for manifest in render("--set", "upgradeCheck=false")}


def test_the_policy_opens_ports_by_number_to_the_nodes_and_the_check() -> None:
    manifests = render("--values", HERE / "values/production.yaml")

    def open_to(kind: str) -> set[int | str]:
        labels = template(manifests, kind)["metadata"]["labels"].items()
        return {
            rule["ports"][0]["port"]
            for rule in one(manifests, "NetworkPolicy")["spec"]["ingress"]
            for peer in rule["from"]
            if "podSelector" in peer and peer["podSelector"]["matchLabels"].items() <= labels
        }

    assert open_to("StatefulSet") == {8200, 8300}
    assert open_to("Job") == {8200, 8300}


def test_a_change_of_replicas_restarts_no_pod() -> None:
    assert template(render("--set", "replicas=1")) == template(render("--set", "replicas=5"))


@pytest.mark.parametrize("kind", ["StatefulSet", "Job"])
def test_pods_take_their_service_account_and_leave_their_ids_to_openshift(kind: str) -> None:
    spec = template(render("--values", HERE / "values/openshift.yaml"), kind)["spec"]
    assert spec["serviceAccountName"] == "hub"
    assert spec["securityContext"]["runAsNonRoot"]
    assert not {"runAsUser", "runAsGroup", "fsGroup"} & spec["securityContext"].keys()


@pytest.mark.parametrize(("secret", "own"), [("", []), ("hub-tls", ["tls"])])
def test_extra_volumes_are_mounted_beside_those_of_the_chart(secret: str, own: list[str]) -> None:
    spec = template(render("--values", HERE / "values/openshift.yaml", "--set", f"tls.secret={secret}"))[
        "spec"
    ]
    assert [volume["name"] for volume in spec["volumes"]] == [*own, "database-ca"]
    assert [mount["name"] for mount in spec["containers"][0]["volumeMounts"]] == ["data", *own, "database-ca"]


def test_all_pods_get_the_labels_but_keep_those_of_the_chart() -> None:
    labels = {"team": "1", "app.kubernetes.io/name": "other", "sidecar.istio.io/inject": "true"}
    plain = render("--set", "recover=hub-message-hub-0")
    labelled = render("--set", "recover=hub-message-hub-0", "--set-json", f"podLabels={json.dumps(labels)}")

    for before, after in zip(all_pods(plain), all_pods(labelled), strict=True):
        assert after["metadata"]["labels"] == labels | before["metadata"]["labels"]


def test_extra_containers_run_only_beside_the_nodes() -> None:
    extra = [{"name": "proxy", "image": "proxy:1"}]
    manifests = render(
        "--set", "recover=hub-message-hub-0", "--set-json", f"extraContainers={json.dumps(extra)}"
    )

    assert [found["spec"]["containers"][1:] for found in all_pods(manifests)] == [extra, [], [], []]


def test_every_pod_has_the_files_of_the_cluster_issuer() -> None:
    manifests = render("--set", "serviceAccountIssuer=https://cluster.example.com,recover=hub-message-hub-0")
    for manifest in manifests:
        kubernetes_validate.validate(manifest, VERSION, strict=True)

    for spec in (found["spec"] for found in all_pods(manifests)):
        (program,) = spec["containers"]
        issuer = json.loads(environment(program, "pod")["MESSAGE_HUB_AUTH__ISSUERS"])["cluster"]
        mount, volume = program["volumeMounts"][-1], spec["volumes"][-1]
        account, authority = volume["projected"]["sources"]

        assert mount["name"] == volume["name"]
        assert issuer["token_file"] == f"{mount['mountPath']}/{account['serviceAccountToken']['path']}"
        assert issuer["ca_file"] == f"{mount['mountPath']}/{authority['configMap']['items'][0]['path']}"


def test_the_cluster_issuer_is_merged_with_those_of_the_settings() -> None:
    given = {"cluster": {"audience": "other"}, "company": {"issuer": "https://login.example.com"}}
    trust = ("--set", "serviceAccountIssuer=https://cluster.example.com")
    _, env = pod(render(*trust, "--set-json", f"settings.auth.issuers={json.dumps(given)}"), 0)

    issuers = json.loads(env["MESSAGE_HUB_AUTH__ISSUERS"])
    assert issuers["company"] == given["company"]
    assert issuers["cluster"]["issuer"] == "https://cluster.example.com"
    assert issuers["cluster"]["audience"] == "other"


@pytest.mark.parametrize(
    ("heading", "settings"),
    [
        ("A pod with its service account", ["system:serviceaccount:shop:orders", "/openid/v1/jwks"]),
        ("A team with its group", ["team-shop", "https://hub.example.com", "SSO_CLIENT_SECRET"]),
    ],
)
def test_the_program_takes_the_grants_of_the_manual(
    heading: str, settings: list[str], tmp_path: Path
) -> None:
    (certificates(tmp_path) / "token").write_text("token")
    values = tmp_path / "values.yaml"
    values.write_text(documented(heading, "kubernetes", "yaml")[0])
    manifests = render("--values", values)

    _, env = pod(manifests, 0)
    env = {name: value.replace("/cluster-issuer/", f"{tmp_path}/") for name, value in env.items()}
    env |= {name: base64.b64decode(value).decode() for name, value in secret(manifests)["data"].items()}

    hub("config", "check", env=env)
    shown = hub("config", "show", env=env)
    for setting in settings:
        assert setting in shown


@pytest.mark.parametrize("issuer", ["", "https://hub.example.com"])
def test_the_token_of_a_hook_does_not_take_the_issuer_of_the_console(issuer: str, tmp_path: Path) -> None:
    (tmp_path / "message-hub").symlink_to(Path(os.environ["MESSAGE_HUB_BIN"]).resolve())
    values = tmp_path / "values.yaml"
    values.write_text(documented("A team with its group", "kubernetes", "yaml")[0])
    _, env = pod(
        render("--values", values, "--set", f"settings.auth.issuer={issuer},settings.auth.audience=hub"), 0
    )
    env |= {"PATH": f"{tmp_path}:{os.environ['PATH']}", "SECRET_KEY": KEY}

    made = run("sh", "-c", '. "$0" && make_token test messages:send', CHART / "files/token.sh", env=env)

    claims = json.loads(base64.urlsafe_b64decode(made.split(".")[1] + "=="))
    assert claims.get("iss", "") == issuer
    assert claims["aud"] == "hub"


def test_an_upgrade_from_the_released_chart_takes_its_values_and_changes_nothing_immutable(
    tmp_path: Path,
) -> None:
    def fixed(manifests: list[Manifest]) -> list[object]:
        stateful = one(manifests, "StatefulSet")
        services = [manifest for manifest in manifests if manifest["kind"] == "Service"]
        return [
            stateful["metadata"]["name"],
            {field: value for field, value in stateful["spec"].items() if field != "template"},
            # The files in the volumes belong to this user.
            template(manifests)["spec"]["securityContext"],
            {service["metadata"]["name"]: service["spec"] for service in services},
        ]

    def rule_names(chart: Path) -> set[str]:
        text = "".join(path.read_text() for path in chart.glob("rules/*"))
        return set(re.findall(r"- (?:alert|record): (\S+)", text))

    released = released_chart(tmp_path)
    assert set() < rule_names(released) <= rule_names(CHART)
    # `helm upgrade --reuse-values` takes the old defaults, too, which lack the new values.
    reusing = shutil.copytree(CHART, tmp_path / "reusing")
    shutil.copy(released / "values.yaml", reusing)
    for values in (tmp_path / HERE.relative_to(ROOT) / "values").iterdir():
        options = ("--values", values, "--set", f"secret.values.SECRET_KEY={KEY}")
        upgraded = render(*options)
        assert fixed(upgraded) == fixed(render(*options, chart=released)), values.name
        assert upgraded == render(*options, chart=reusing), values.name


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


@dataclass
class Kubelet:
    """Docker stands in for the kubelet: names, users, and volumes of the pods' group."""

    image: str
    network: str
    # If there are any, the names of the pods resolve to nothing else.
    ipv6: dict[str, str]
    volumes: list[str]
    containers: list[str]

    def options(self, spec: Manifest) -> list[str]:
        """Where a pod runs and as whom. Without ids of its own, it gets them as on OpenShift."""
        ids = {"runAsUser": ASSIGNED_ID, "runAsGroup": 0, "fsGroup": ASSIGNED_ID, **spec["securityContext"]}
        user = (f"--user={ids['runAsUser']}:{ids['runAsGroup']}", f"--group-add={ids['fsGroup']}")
        hosts = [f"--add-host={name}:{ip}" for name, ip in self.ipv6.items()]
        return [*CONFINED, *user, *hosts, "--network", self.network]

    def start(self, manifests: list[Manifest], number: int, *mounts: str) -> str:
        """Starts a node with an empty volume; returns its container."""
        spec = template(manifests)["spec"]
        arguments, env = pod(manifests, number)
        self.volumes.append(run("docker", "volume", "create").strip())
        data = f"--volume={self.volumes[-1]}:/data:nocopy"
        own = f"chown 0:{spec['securityContext'].get('fsGroup', ASSIGNED_ID)} /data && chmod 2775 /data"
        in_container("--user=0", "--network=none", "--entrypoint=sh", data, self.image, "-c", own)
        given = [f"--env={name}={value}" for name, value in {**env, "SECRET_KEY": KEY}.items()]
        found = f"--ip6={self.ipv6[host(number)]}" if self.ipv6 else f"--network-alias={host(number)}"
        place = (*self.options(spec), found, f"--network-alias={SERVICE}", "-p", "127.0.0.1::8200")
        self.containers.append(container(*place, *given, data, *mounts, self.image, *arguments))
        return self.containers[-1]

    def check_upgrade(self, manifests: list[Manifest], *options: str, expect: int = 0) -> str:
        return self.run_hook(template(manifests, "Job"), *options, expect=expect)

    def run_hook(self, hook: Manifest, *options: str, expect: int = 0) -> str:
        """Runs a pod to its end; returns its log."""
        (program,) = hook["spec"]["containers"]
        entrypoint, *arguments = program["command"] + program["args"]
        env = {**environment(program, "hook"), "SECRET_KEY": KEY}

        given = [f"--env={name}={value}" for name, value in env.items()]
        start = (*self.options(hook["spec"]), "--workdir", program["workingDir"], "--entrypoint", entrypoint)
        return in_container(*start, *given, *options, self.image, *arguments, expect=expect)


def host(number: int) -> str:
    """The name under which Kubernetes publishes a pod."""
    return f"hub-message-hub-{number}.hub-message-hub-nodes.default.svc"


@contextmanager
def pods_of(image: str, ipv6: bool = False) -> Iterator[Kubelet]:
    """A network for up to three pods, which end with it."""
    prefix = f"fd{secrets.token_hex(1)}:{secrets.token_hex(2)}:{secrets.token_hex(2)}::"
    addresses = {host(number): f"{prefix}1{number}" for number in range(3)} if ipv6 else {}
    family = ("--ipv6", f"--subnet={prefix}/64") if ipv6 else ()
    with (
        removed_after("network") as networks,
        removed_after("volume") as volumes,
        removed_after("container") as containers,
    ):
        name = f"{re.sub('[^a-z0-9]', '-', image)}-pods"
        networks.append(run("docker", "network", "create", *family, name).strip())
        yield Kubelet(image, name, addresses, volumes, containers)


def test_the_pods_form_a_cluster(image: str) -> None:
    manifests = render()
    program = template(manifests)["spec"]["containers"][0]
    with pods_of(image) as kubelet:
        nodes = [kubelet.start(manifests, number) for number in range(3)]
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            await_true(
                f"all pass the {probe}",
                partial(pass_all, nodes, program[probe]["httpGet"]["path"]),
            )
        deliver_through([address(node) for node in nodes], token(nodes[0]), gateway(nodes[0]))
        run("docker", "exec", nodes[0], *program["lifecycle"]["preStop"]["exec"]["command"])


@pytest.mark.extended
def test_on_ipv6_and_openshift_one_pod_grows_to_three_and_the_check_protects_their_majority(
    image: str,
) -> None:
    values = ("--values", HERE / "values/ipv6.yaml", "--values", HERE / "values/openshift.yaml")
    manifests = render(*values)
    with pods_of(image, ipv6=True) as kubelet:
        nodes = [kubelet.start(render(*values, "--set", "replicas=1"), 0)]
        await_true("the first pod is ready", lambda: pass_all(nodes, "/readyz"))
        nodes += [kubelet.start(manifests, number) for number in (1, 2)]
        deliver_through([address(node) for node in nodes], token(nodes[0]), gateway(nodes[0]))
        assert kubelet.check_upgrade(manifests).count(" is ready") == 3

        shrunk = render(*values, "--set", "replicas=1")
        assert "would stop hub-message-hub-2" in kubelet.check_upgrade(shrunk, expect=1)

        run("docker", "stop", nodes[0])
        await_true("the others are ready", lambda: pass_all(nodes[1:], "/readyz"))
        said = kubelet.check_upgrade(manifests, expect=1)
        assert "hub-message-hub-0 is not ready" in said
        assert "would leave 1 of 3 nodes" in said


@pytest.mark.extended
def test_the_check_reaches_a_pod_that_still_requires_https(image: str, tmp_path: Path) -> None:
    mount = f"--volume={certificates(tmp_path, host(0))}:/tls:ro"
    run("chmod", "-R", "a+rX", tmp_path)
    values = "replicas=1,tls.secret=hub-tls,tls.clients="
    with pods_of(image) as kubelet:
        kubelet.start(render("--set", f"{values}require"), 0, mount)
        log = partial(kubelet.check_upgrade, render("--set", f"{values}allow"), mount)
        await_true("the check finds the pod ready", lambda: "hub-message-hub-0 is ready" in log(), state=log)


def test_the_check_refuses_a_misspelt_setting_and_wrong_keys(image: str) -> None:
    manifests = render("--set", "replicas=1")
    reasons = {
        "MESSAGE_HUB_LOG__LEVL=debug": "did you mean log.level?",
        f"SECRET_KEY=not {KEY}": "do not accept this SECRET_KEY",
        f"CLUSTER_KEY=not {KEY}": "do not accept this CLUSTER_KEY",
    }

    with pods_of(image) as kubelet:
        node = kubelet.start(manifests, 0)
        await_true("the pod is ready", lambda: pass_all([node], "/readyz"))

        for variable, reason in reasons.items():
            assert reason in kubelet.check_upgrade(manifests, f"--env={variable}", expect=1)

        keys, audience = "--env=JWKS_FILE=/comes/later", "--env=MESSAGE_HUB_AUTH__AUDIENCE=hub"
        assert "auth.audience" in kubelet.check_upgrade(manifests, keys, expect=1)
        assert "a file is missing" in kubelet.check_upgrade(manifests, keys, audience)


@pytest.mark.extended
def test_helm_test_gets_its_message_through_a_hub_that_requires_https_and_an_audience(
    image: str, tmp_path: Path
) -> None:
    mount = f"--volume={certificates(tmp_path, SERVICE)}:/tls:ro"
    run("chmod", "-R", "a+rX", tmp_path)
    auth = "settings.auth.issuer=https://login.example.com/,settings.auth.audience=hub"
    manifests = render("--set", f"replicas=1,tls.secret=hub-tls,tls.clients=require,{auth}")

    with pods_of(image) as kubelet:
        node = kubelet.start(manifests, 0, mount)
        health = f"message-hub health --url https://{SERVICE}:8200 || true"
        await_true(
            "the pod is ready", lambda: "ok" in run("docker", "exec", node, "sh", "-c", health).split()
        )

        assert "Received and acknowledged" in kubelet.run_hook(one(manifests, "Pod"), mount)


@pytest.mark.extended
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
