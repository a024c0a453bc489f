"""Pods and volumes that go away, and the manual's repairs."""

from __future__ import annotations

import pytest

from ledger import backlog_survives, under_ledger
from namespace import eventually
from release import NAME, Release, manual
from support import documented


def lose_volume(hub: Release, pod: int) -> None:
    hub.shell(manual("Replace a lost volume").replace(f"{NAME}-1", f"{NAME}-{pod}"))


def test_ready_pods_are_evicted_one_at_a_time(hub: Release) -> None:
    before = hub.pod_uids()

    def may_evict() -> bool:
        return bool(hub.namespace.get(f"pdb/{NAME}")["status"]["disruptionsAllowed"])

    with under_ledger(hub):
        for pod in range(3):
            eventually("the budget allows an eviction", may_evict)
            hub.evict(pod)
            assert "disruption budget" in hub.evict((pod + 1) % 3, expect=1)

        hub.await_voters()
        assert hub.pod_uids().isdisjoint(before)


@pytest.mark.parametrize("store", ["builtin"])
def test_pods_in_a_crash_loop_are_evicted_and_an_upgrade_repairs_them(release: Release) -> None:
    def crashed() -> int:
        containers = (one for pod in release.pods() for one in pod["status"].get("containerStatuses", []))
        return sum(container["restartCount"] > 0 for container in containers)

    release.shell("helm install hub deploy/helm/message-hub -f my-values.yaml --set settings.log.levl=debug")
    eventually("all pods have crashed", lambda: crashed() == 3)
    release.shell("helm test hub", expect=1)

    release.evict(0)

    release.shell(manual("Upgrade"))
    release.shell(manual("If no pod is ready"))
    eventually("all pods are ready", lambda: release.ready_pods() == {0, 1, 2})
    assert "Received and acknowledged" in release.shell("helm test hub --logs")


def test_a_pod_that_lost_its_volume_joins_as_a_new_node(hub: Release) -> None:
    old_id = hub.node_id(1)

    with under_ledger(hub):
        lose_volume(hub, 1)
        hub.await_voters()
        assert hub.node_id(1) != old_id


def test_a_lost_majority_is_recovered_from_the_last_volume(hub: Release) -> None:
    survivor = hub.node_id(2)

    with under_ledger(hub, outage=True) as ledger:
        # Only the leader is sure to have every accepted message.
        (status,) = hub.rows("cluster status")
        for name, group in status["groups"].items():
            if group and group["leader"] != survivor:
                hub.call(f"cluster transfer-leader --group {name} --to {survivor}")

        hub.shell(f"kubectl delete pvc data-{NAME}-0 data-{NAME}-1 --wait=false")
        hub.shell(f"kubectl delete pod {NAME}-0 {NAME}-1")
        eventually("the majority is lost", lambda: "no majority" in hub.call("health 2>&1 || true", pod=2))
        eventually("calls fail", lambda: ledger.entries("failed"))

        report = hub.shell(manual("Recover a lost majority"), expect=3)
        assert f"node {survivor} would be the only one" in report

        hub.shell(manual("Recover a lost majority", block=1))
        hub.await_voters()
        assert hub.node_id(2) == survivor


def test_a_backup_is_restored_under_a_quota(hub: Release) -> None:
    save, restore = documented("On Kubernetes", "backup")[:2]

    def volumes() -> set[str]:
        return {claim["metadata"]["uid"] for claim in hub.namespace.get("pvc")["items"]}

    hub.shell("kubectl create quota hub --hard=requests.cpu=1,requests.memory=1Gi,limits.memory=5Gi")
    eventually("the quota applies", lambda: hub.namespace.get("quota/hub")["status"].get("used"))
    old_volumes = volumes()

    # What a hub accepts after its backup is lost, so only a backlog can be accounted for.
    with backlog_survives(hub):
        hub.shell(save)
        hub.shell(restore)
        hub.await_voters()
        assert volumes().isdisjoint(old_volumes)

    # The value `restore` is still on, and must not keep the first pod from joining again.
    old_id = hub.node_id(0)
    with under_ledger(hub):
        lose_volume(hub, 0)
        hub.await_voters()
        assert hub.node_id(0) != old_id

    # Both hooks start under the quota.
    hub.shell("helm test hub")
    hub.shell(manual("Upgrade"))
