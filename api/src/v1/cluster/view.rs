//! Converts the status of the cluster to its views.

use hub_core::formats::Formats;
use hub_core::port::{CatchUp, ClusterStatus, GroupStatus, NodeStatus, Role, StoreStatus, Trouble};
use hub_types::cluster::{
    CatchUpView, CheckStatus, CheckView, ClusterView, GroupView, GroupsView, NodeRole, NodeView,
    RestrictedSubscription, StandstillView, StoreView, UpgradeView,
};
use uuid::Uuid;

pub(super) fn cluster_view(status: ClusterStatus, restricted: Vec<RestrictedSubscription>) -> ClusterView {
    ClusterView {
        upgrade: upgrade_view(&status, restricted),
        cluster_id: status.cluster_id.map(Uuid::from_u128),
        generation: status.generation,
        node_id: status.node_id.0,
        groups: GroupsView { control: group_view(status.control), messages: status.messages.map(group_view) },
        nodes: status.nodes.into_iter().map(node_view).collect(),
        store: status.store.as_ref().map(store_view),
        standstill: status.restore_hold.map(|hold| StandstillView { backup_at: hold.backup_at }),
    }
}

fn upgrade_view(status: &ClusterStatus, restricted: Vec<RestrictedSubscription>) -> UpgradeView {
    let next = Formats::NEWEST.max(status.formats);
    let outdated = status.nodes.iter().filter(|node| Formats::supported_by(&node.version) < next);

    UpgradeView {
        oldest_version: status.formats.min_version().to_owned(),
        next_oldest_version: next.min_version().to_owned(),
        outdated_nodes: outdated.map(|node| node.id.0).collect(),
        keeps_dead_letters: status.keeps_dead_letters,
        restricted_subscriptions: restricted,
    }
}

pub(super) fn finished_upgrade_view(formats: Formats) -> UpgradeView {
    UpgradeView {
        oldest_version: formats.min_version().to_owned(),
        next_oldest_version: formats.min_version().to_owned(),
        ..UpgradeView::default()
    }
}

fn group_view(group: GroupStatus) -> GroupView {
    GroupView {
        leader: group.leader.map(|node| node.0),
        term: group.term,
        ready: group.ready,
        last_log_index: group.last_log_index,
        committed_index: group.committed_index,
        applied_index: group.applied_index,
        purged_index: group.purged_index,
        snapshot_index: group.snapshot_index,
        catching_up: group.catching_up.into_iter().map(catch_up_view).collect(),
        voters: group.voters.into_iter().map(|node| node.0).collect(),
        learners: group.learners.into_iter().map(|node| node.0).collect(),
    }
}

fn catch_up_view(follower: CatchUp) -> CatchUpView {
    let snapshot = follower.snapshot.unwrap_or_default();
    CatchUpView {
        node: follower.node.0,
        snapshot_bytes: snapshot.total_bytes,
        sent_bytes: snapshot.sent_bytes,
        error: follower.error,
    }
}

fn node_view(node: NodeStatus) -> NodeView {
    let role = match node.role {
        Role::Voter => NodeRole::Voter,
        Role::Learner => NodeRole::Learner,
    };

    NodeView {
        id: node.id.0,
        rest_url: node.rest_url,
        raft_addr: node.raft_addr,
        version: node.version,
        role: role.to_string(),
        live: node.live,
        draining: node.draining,
        applied: node.applied,
        tls: node.tls.map(str::to_owned),
        troubles: node.troubles.into_iter().map(named_check_view).collect(),
    }
}

fn named_check_view(trouble: Trouble) -> (String, CheckView) {
    let status = if trouble.failing { CheckStatus::Failing } else { CheckStatus::Degraded };
    (trouble.check, CheckView { status: status.to_string(), detail: trouble.detail })
}

fn store_view(store: &StoreStatus) -> StoreView {
    StoreView {
        used_bytes: store.used_bytes,
        limit_bytes: store.limit_bytes,
        history_since: store.history_since,
        full_in_seconds: store.full_in.map(|time| time.as_secs()),
        key_retention_seconds: store.key_retention.as_secs(),
    }
}
