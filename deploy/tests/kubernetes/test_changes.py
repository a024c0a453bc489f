"""Planned changes: restarts, upgrades, scaling, and what the upgrade check refuses."""

from __future__ import annotations

import secrets
from pathlib import Path

import pytest

from ledger import backlog_survives, under_ledger
from namespace import eventually
from release import NAME, Release, manual, version_of
from support import CHART, released_chart


def test_no_call_fails_in_a_rollout(hub: Release) -> None:
    before = hub.pod_uids()

    with under_ledger(hub):
        hub.shell(manual("Restart the nodes"))
        hub.await_voters()
        assert hub.pod_uids().isdisjoint(before)


def test_the_last_release_is_upgraded_and_rolled_back(release: Release, tmp_path: Path) -> None:
    old_chart = released_chart(tmp_path / "released")
    release.check_out(old_chart)
    release.install()
    assert release.versions() == {version_of(old_chart)}

    release.check_out(CHART)
    with under_ledger(release):
        # This leaves a refused revision between the two versions.
        assert "is not a setting" in release.refused_upgrade("settings.log.levl=debug")

        release.upgrade()
        release.await_voters()
        eventually("all run the new version", lambda: release.versions() == {version_of(CHART)})
        release.shell("helm test hub")

    with under_ledger(release):
        release.shell(manual("Change to a new version", block=1).replace("REVISION", "1"))
        release.await_voters()
        eventually("all run the old version", lambda: release.versions() == {version_of(old_chart)})


def test_nodes_are_added_and_stop_only_after_their_removal(hub: Release) -> None:
    first_pods = hub.pod_uids()

    with under_ledger(hub):
        hub.upgrade(replicas=5)
        hub.await_voters()

        assert f"would stop {NAME}-4" in hub.refusal_of("helm rollback hub 1", job="rollback")
        # Ends the pending rollback.
        hub.shell("helm rollback hub 2")

        assert f"would stop {NAME}-4" in hub.refused_upgrade("replicas=1")

        for pod in (4, 3):
            remove, scale_down = (
                manual("Add and remove nodes", block).replace(f"{NAME}-4", f"{NAME}-{pod}")
                for block in (0, 1)
            )
            hub.shell(remove.replace(" ID", f" {hub.node_id(pod)}"))
            hub.set_values(replicas=pod)
            hub.shell(scale_down)
            hub.await_voters()

    assert hub.pod_uids() == first_pods


@pytest.mark.parametrize("store", ["postgres"])
def test_values_that_would_break_the_hub_are_refused(hub: Release) -> None:
    key = secrets.token_hex(32)
    reasons = {
        "settings.delivery.max_retrys=5": "did you mean delivery.max_retries?",
        f"secret.values.SECRET_KEY={key}": "do not accept this SECRET_KEY",
        f"secret.values.CLUSTER_KEY={key}": "do not accept this CLUSTER_KEY",
        f"secret.values.DATABASE_URL=postgres://hub:{key}@postgres/hub": "HUB-2017",
        "secret.existing=missing": "HUB-2002",
        f"recover={NAME}-0": "which is a majority",
    }

    with under_ledger(hub):
        for values, reason in reasons.items():
            log = hub.refused_upgrade(values)
            assert reason in log
            assert key not in log

    assert f"{NAME}-check" not in hub.shell("kubectl get secrets")


@pytest.mark.parametrize("store", ["builtin"])
def test_a_key_that_changes_in_steps_passes_the_check(release: Release) -> None:
    old, new = secrets.token_hex(32), secrets.token_hex(32)
    release.set_values(replicas=1, secret={"values": {"SECRET_KEY": old}})
    release.install()

    release.upgrade(secret={"values": {"SECRET_KEY": old, "OTHER_SECRET_KEY": new}})
    release.upgrade(secret={"values": {"SECRET_KEY": new, "OTHER_SECRET_KEY": old}})
    release.upgrade(secret={"values": {"SECRET_KEY": new}})

    assert "HUB-1102" in release.call("cluster members", expect=3)
    release.shell("helm test hub")


@pytest.mark.parametrize("store", ["builtin"])
def test_a_rollout_that_a_wrong_value_has_stopped_continues_with_the_right_one(hub: Release) -> None:
    with under_ledger(hub):
        wrong = "settings.auth.jwks_file=/missing,settings.auth.audience=hub"
        hub.shell(f"{manual('Upgrade').strip()} --set {wrong}")
        eventually("the new pod fails", lambda: "HUB-2001" in hub.shell(f"kubectl logs {NAME}-2 || true"))

        hub.upgrade()
        hub.await_voters()


@pytest.mark.parametrize("store", ["builtin"])
def test_volumes_are_enlarged_without_a_restart_while_a_pod_is_unready(hub: Release) -> None:
    get = hub.namespace.get
    storage_class = get(f"pvc/data-{NAME}-0")["spec"]["storageClassName"]
    if not get(f"storageclass/{storage_class}").get("allowVolumeExpansion"):
        pytest.skip(f"the storage class {storage_class} does not enlarge volumes")

    # This adds an annotation to the pods that the chart does not know.
    hub.shell(manual("Restart the nodes"))
    hub.await_voters()
    before = hub.pod_uids()

    hub.call("cluster drain")
    eventually("the first pod is unready", lambda: hub.ready_pods() == {1, 2})
    assert "no majority" in hub.refused_upgrade("settings.log.level=debug")

    with under_ledger(hub):
        hub.shell(manual("Enlarge the volumes"))
        (template,) = get(f"statefulset/{NAME}")["spec"]["volumeClaimTemplates"]
        for claim in [template, *get("pvc")["items"]]:
            assert claim["spec"]["resources"]["requests"]["storage"] == "50Gi"

        hub.call("cluster undrain")
        hub.await_voters()

        # Helm can still change the StatefulSet.
        hub.upgrade(persistence={"size": "50Gi"}, replicas=4)
        assert hub.pod_uids() > before


def test_commands_in_a_pod_read_the_settings_of_its_node(hub: Release) -> None:
    output = hub.shell(manual("Run commands in a pod"))
    assert f'advertise = "{NAME}-0.{NAME}-nodes.{hub.namespace.name}.svc:8300"' in output


@pytest.mark.parametrize("store", ["postgres"])
def test_an_uninstall_keeps_the_key_and_the_data_but_no_database_url(hub: Release) -> None:
    key = hub.namespace.get(f"secret/{NAME}")["data"]["SECRET_KEY"]

    with backlog_survives(hub):
        hub.shell("helm uninstall hub")
        eventually("the pods are gone", lambda: not hub.pods())
        assert [secret["data"] for secret in hub.namespace.get("secrets")["items"]] == [{"SECRET_KEY": key}]

        hub.install()
        assert hub.namespace.get(f"secret/{NAME}")["data"]["SECRET_KEY"] == key
