//! Whether this node may receive traffic: derives every check and its reason from plain facts.

use std::time::Duration;

use hub_core::control::RestoreHold;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::{CatchUp, Check, CheckStatus, GroupStatus, Readiness};
use hub_core::replica::Divergence;

/// A node that is this many entries behind no longer counts as caught up.
const MAX_LAG: u64 = 50_000;
/// How long an existing leader may take to contact the node after a start.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// How far a wall clock may differ from the cluster's.
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(5);

/// One group, as this node sees it.
#[derive(Clone, Debug)]
pub struct GroupFacts {
    pub status: GroupStatus,
    /// Whether this node has caught up once since its start.
    pub caught_up: bool,
    /// Whether a node that answers has a leader.
    pub peers_have_leader: bool,
    /// For how long no leader has been known.
    pub leaderless_for: Option<Duration>,
    /// Whether no leader has had a majority for longer than an election takes.
    pub quorum_lost: bool,
    /// Whether this node votes in the group.
    pub is_voter: bool,
    /// The voters that do not answer this node.
    pub unreachable: Vec<NodeId>,
    /// One of them that runs, but with which the TLS handshake fails, and why.
    pub tls_failure: Option<(NodeId, String)>,
    /// If no leader has a majority: of the nodes that answer, the one with the newest data.
    pub most_up_to_date: Option<NodeId>,
}

/// What readiness depends on.
#[derive(Clone, Debug)]
pub struct ReadinessFacts {
    pub control: GroupFacts,
    /// The group `messages`, if it exists.
    pub messages: Option<GroupFacts>,
    /// Whether this node's control state contains this node.
    pub is_member: bool,
    /// The checks of the message store.
    pub store: Vec<Check>,
    /// Why this node accepts no writes, if another cluster has claimed its place.
    pub claimed: Option<String>,
    /// Why this node takes no traffic, if it is draining or stopping.
    pub draining: Option<&'static str>,
    /// How far this machine's wall clock is from the date on which the cluster agrees; `None` until hub time
    /// has settled.
    pub clock_offset: Option<Duration>,
    /// Set while the cluster is restored from a backup and has not been resumed.
    pub restore_hold: Option<RestoreHold>,
}

/// The checks, in display order.
#[must_use]
pub fn readiness(facts: &ReadinessFacts) -> Readiness {
    let claimed = facts.claimed.iter().map(|why| check("cluster", (CheckStatus::Failing, why.clone())));
    let mut checks: Vec<Check> = claimed.collect();
    checks.push(check("control", control_check(&facts.control, facts.is_member)));
    checks.extend(facts.messages.as_ref().map(|group| check("messages", messages_check(group))));
    checks.extend(replication_check(facts));
    checks.extend(replicas_check(facts));
    checks.extend(facts.store.iter().cloned());
    checks.push(check("clock", clock_check(facts.clock_offset)));
    checks.push(check("drain", drain_check(facts.draining)));
    checks.extend(
        facts.restore_hold.map(|found| check("restore", (CheckStatus::Degraded, restore_hold_detail(found)))),
    );
    Readiness { checks }
}

fn check(name: &'static str, (status, detail): (CheckStatus, String)) -> Check {
    Check { name, status, detail }
}

/// Why a node without a vote must not receive traffic: a rolling restart that waits for readiness must not
/// get ahead of the data. The exception is a second node, which gets its vote only when a third one joins.
fn learner_check(facts: &GroupFacts) -> Option<(CheckStatus, String)> {
    let waits = !facts.is_voter && facts.status.voters.len() > 1;
    waits.then(|| (CheckStatus::Failing, "this node replicates the data, but does not vote yet".to_owned()))
}

fn lag(status: &GroupStatus) -> u64 {
    status.committed_index.saturating_sub(status.applied_index)
}

/// A node knows its lag only from the entries that it has, so one that waits for a snapshot sees none.
fn catch_up_detail(behind: u64) -> String {
    if behind == 0 {
        "catching up, waiting for the leader's entries or snapshot".to_owned()
    } else {
        format!("catching up, {behind} entries behind")
    }
}

fn leader_detail(status: &GroupStatus) -> String {
    status.leader.map_or_else(|| "no leader".to_owned(), |leader| format!("node {leader} leads"))
}

/// Why there is no leader, and what to do about it.
fn no_quorum_detail(facts: &GroupFacts) -> String {
    let since = facts.leaderless_for.unwrap_or_default().as_secs();
    let silent: Vec<String> = facts.unreachable.iter().map(ToString::to_string).collect();
    let silent = silent.join(", ");
    let all = facts.status.voters.len();
    // That node is not gone, so a recovery would only lose data.
    if let Some((node, reason)) = &facts.tls_failure {
        return format!(
            "no majority of {all} voters for {since} s: node {node} runs, but {reason}; correct the certificates of raft.tls on all \
             nodes, which needs no restart"
        );
    }
    let cause = match facts.unreachable.len() {
        0 => return format!("no leader has had a majority for {since} s; see `message-hub cluster status`"),
        1 => format!(
            "no majority of {all} voters for {since} s: node {silent} does not answer; start it, or see this node's log if it runs"
        ),
        _ => format!(
            "no majority of {all} voters for {since} s: nodes {silent} do not answer; start them, or see this node's log if they run"
        ),
    };
    let Some(newest) = facts.most_up_to_date else { return cause };
    format!(
        "{cause}. If a majority is gone for good, or was emptied, stop all nodes, then run \
         `message-hub cluster recover --data FOLDER` on node {newest}: of those left, it has the newest data"
    )
}

/// The check of `control`. Without a majority, the registry is served as last known: degraded, but in
/// service. That requires that the node knows something: it was a member when it stopped, and has waited for
/// a leader since its start. If its peers have a leader, it goes on waiting: a rolling restart would stop the
/// next node, and lose the quorum.
fn control_check(facts: &GroupFacts, is_member: bool) -> (CheckStatus, String) {
    let behind = lag(&facts.status);
    let waited = facts.leaderless_for.is_some_and(|since| since >= FIRST_CONTACT_TIMEOUT);
    if !facts.caught_up && facts.leaderless_for.is_some() && facts.peers_have_leader {
        let detail = "the other nodes have a leader, which has not reached this node since its start: it may still use an old address";
        (CheckStatus::Failing, detail.to_owned())
    } else if facts.quorum_lost && (facts.caught_up || (is_member && waited)) {
        let cause = no_quorum_detail(facts);
        (CheckStatus::Degraded, format!("the last known registry is served: {cause}"))
    } else if !facts.caught_up && facts.leaderless_for.is_some() {
        (CheckStatus::Failing, "no leader has contacted this node since its start".to_owned())
    } else if !facts.caught_up || behind > MAX_LAG {
        (CheckStatus::Failing, catch_up_detail(behind))
    } else if let Some(learner) = learner_check(facts) {
        learner
    } else if facts.leaderless_for.is_some() {
        (CheckStatus::Degraded, "a leader is being elected".to_owned())
    } else {
        (CheckStatus::Ok, leader_detail(&facts.status))
    }
}

/// The check of `messages`. Without a majority, no message can be accepted.
fn messages_check(facts: &GroupFacts) -> (CheckStatus, String) {
    let behind = lag(&facts.status);
    if facts.quorum_lost {
        (CheckStatus::Failing, format!("the message store accepts nothing: {}", no_quorum_detail(facts)))
    } else if !facts.caught_up || behind > MAX_LAG {
        (CheckStatus::Failing, catch_up_detail(behind))
    } else if let Some(learner) = learner_check(facts) {
        learner
    } else if facts.leaderless_for.is_some() {
        (CheckStatus::Degraded, "a leader is being elected".to_owned())
    } else {
        (CheckStatus::Ok, leader_detail(&facts.status))
    }
}

/// On a leader: the followers that do not catch up. This node itself works.
fn replication_check(facts: &ReadinessFacts) -> Option<Check> {
    let mut causes = Vec::new();
    for (name, group) in [("control", Some(&facts.control)), ("messages", facts.messages.as_ref())] {
        for CatchUp { node, error, .. } in group.iter().flat_map(|group| &group.status.catching_up) {
            causes.extend(
                error.as_ref().map(|error| format!("node {node} does not catch up in {name}: {error}")),
            );
        }
    }
    (!causes.is_empty()).then(|| check(Check::REPLICATION, (CheckStatus::Degraded, causes.join("; "))))
}

/// On a node whose replica has diverged. It keeps its traffic: if no majority agrees, that would take out all
/// nodes.
fn replicas_check(facts: &ReadinessFacts) -> Option<Check> {
    let groups = [("control", Some(&facts.control)), ("messages", facts.messages.as_ref())];
    let (group, Divergence { node, index, is_outvoted }) =
        groups.into_iter().find_map(|(name, group)| Some((name, group?.status.divergence?)))?;

    let detail = if is_outvoted {
        format!(
            "its replica of {group} differs from the majority's at entry {index}: stop this node, keep a copy of its data folder, \
             and start it with an empty one"
        )
    } else {
        format!(
            "its replica of {group} differs from that of node {node} at entry {index}, and no majority agrees with either: start \
             the nodes that are down, and empty none"
        )
    };
    Some(check(Check::REPLICAS, (CheckStatus::Degraded, detail)))
}

/// The embedded store's check of the disk.
#[must_use]
pub fn disk_check(headroom: DiskHeadroom) -> Check {
    let (status, detail) = match headroom {
        DiskHeadroom::Enough => (CheckStatus::Ok, "enough free space"),
        DiskHeadroom::Low => (
            CheckStatus::Failing,
            "free disk space is below the limit: new messages are refused until you free some",
        ),
        DiskHeadroom::Exhausted => {
            (CheckStatus::Failing, "the disk is full: this node writes nothing until you free some space")
        }
    };
    check("disk", (status, detail.to_owned()))
}

/// The check of the disk of a node whose messages are in a database: it still takes them while space is low.
#[must_use]
pub fn log_disk_check(headroom: DiskHeadroom) -> Check {
    if headroom == DiskHeadroom::Low {
        let detail = "free disk space is below the limit: free some before the disk is full, or this node takes no traffic";
        return check("disk", (CheckStatus::Degraded, detail.to_owned()));
    }
    disk_check(headroom)
}

fn clock_check(offset: Option<Duration>) -> (CheckStatus, String) {
    let Some(offset) = offset else {
        return (
            CheckStatus::Failing,
            "writes are refused until another clock has confirmed this node's".to_owned(),
        );
    };

    let seconds = offset.as_secs_f64();
    if offset > MAX_CLOCK_OFFSET {
        let detail = format!(
            "[{}] this machine's clock is {seconds:.1} s from the cluster's; correct it (NTP)",
            code::CLOCK
        );
        (CheckStatus::Degraded, detail)
    } else {
        (CheckStatus::Ok, format!("{seconds:.3} s from the cluster's time"))
    }
}

/// What operators must know about a restored cluster.
#[must_use]
pub fn restore_hold_detail(restore_hold: RestoreHold) -> String {
    let at = restore_hold.backup_at;
    format!(
        "restored from a backup of {at}: it accepts messages, but calls no service; `message-hub cluster resume` starts deliveries, \
         health checks and transactions"
    )
}

fn drain_check(draining: Option<&'static str>) -> (CheckStatus, String) {
    match draining {
        Some(why) => (CheckStatus::Failing, why.to_owned()),
        None => (CheckStatus::Ok, "not draining".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use hub_core::id::NodeId;
    use hub_core::time::Timestamp;

    use super::*;

    fn group() -> GroupFacts {
        let status = GroupStatus { leader: Some(NodeId(1)), term: 1, ..GroupStatus::default() };
        GroupFacts {
            status,
            caught_up: true,
            peers_have_leader: false,
            leaderless_for: None,
            quorum_lost: false,
            is_voter: true,
            unreachable: Vec::new(),
            tls_failure: None,
            most_up_to_date: None,
        }
    }

    fn facts() -> ReadinessFacts {
        ReadinessFacts {
            control: group(),
            messages: Some(group()),
            is_member: true,
            store: vec![disk_check(DiskHeadroom::Enough)],
            claimed: None,
            draining: None,
            clock_offset: Some(Duration::ZERO),
            restore_hold: None,
        }
    }

    #[test]
    fn each_fact_about_a_node_has_the_expected_effect_on_its_readiness() {
        let electing = || GroupFacts { leaderless_for: Some(Duration::ZERO), ..group() };
        let lost = || GroupFacts { quorum_lost: true, ..electing() };
        let restarted = |since| GroupFacts {
            caught_up: false,
            leaderless_for: Some(Duration::from_secs(since)),
            ..lost()
        };
        let following = |voters: &[u64]| {
            let voters = voters.iter().copied().map(NodeId).collect();
            GroupFacts { is_voter: false, status: GroupStatus { voters, ..group().status }, ..group() }
        };
        let alone = |facts| ReadinessFacts { messages: None, ..facts };
        let behind =
            GroupFacts { status: GroupStatus { committed_index: 100_000, ..group().status }, ..group() };
        for (facts, expected) in [
            (facts(), CheckStatus::Ok),
            (ReadinessFacts { control: electing(), ..facts() }, CheckStatus::Degraded),
            (ReadinessFacts { control: lost(), ..facts() }, CheckStatus::Degraded),
            (alone(ReadinessFacts { control: restarted(60), ..facts() }), CheckStatus::Degraded),
            (
                alone(ReadinessFacts {
                    control: GroupFacts { peers_have_leader: true, ..restarted(60) },
                    ..facts()
                }),
                CheckStatus::Failing,
            ),
            (
                alone(ReadinessFacts {
                    control: GroupFacts { peers_have_leader: true, ..lost() },
                    ..facts()
                }),
                CheckStatus::Degraded,
            ),
            (alone(ReadinessFacts { control: restarted(1), ..facts() }), CheckStatus::Failing),
            (
                alone(ReadinessFacts { control: restarted(60), is_member: false, ..facts() }),
                CheckStatus::Failing,
            ),
            (ReadinessFacts { messages: Some(electing()), ..facts() }, CheckStatus::Degraded),
            (ReadinessFacts { messages: Some(lost()), ..facts() }, CheckStatus::Failing),
            (
                ReadinessFacts { control: GroupFacts { caught_up: false, ..group() }, ..facts() },
                CheckStatus::Failing,
            ),
            (ReadinessFacts { messages: Some(behind), ..facts() }, CheckStatus::Failing),
            (ReadinessFacts { messages: Some(following(&[1, 2, 3])), ..facts() }, CheckStatus::Failing),
            (ReadinessFacts { control: following(&[1, 2, 3]), ..facts() }, CheckStatus::Failing),
            (
                ReadinessFacts { control: following(&[1]), messages: Some(following(&[1])), ..facts() },
                CheckStatus::Ok,
            ),
            (ReadinessFacts { store: vec![disk_check(DiskHeadroom::Low)], ..facts() }, CheckStatus::Failing),
            (ReadinessFacts { messages: None, store: Vec::new(), ..facts() }, CheckStatus::Ok),
            (
                alone(ReadinessFacts { store: vec![log_disk_check(DiskHeadroom::Low)], ..facts() }),
                CheckStatus::Degraded,
            ),
            (
                alone(ReadinessFacts { store: vec![log_disk_check(DiskHeadroom::Exhausted)], ..facts() }),
                CheckStatus::Failing,
            ),
            (ReadinessFacts { clock_offset: None, ..facts() }, CheckStatus::Failing),
            (
                ReadinessFacts { clock_offset: Some(Duration::from_secs(3600)), ..facts() },
                CheckStatus::Degraded,
            ),
            (ReadinessFacts { draining: Some("stopping"), ..facts() }, CheckStatus::Failing),
            (
                ReadinessFacts { restore_hold: Some(RestoreHold { backup_at: Timestamp::EPOCH }), ..facts() },
                CheckStatus::Degraded,
            ),
            (
                ReadinessFacts { claimed: Some("a cluster misses it".to_owned()), ..facts() },
                CheckStatus::Failing,
            ),
        ] {
            assert_eq!(readiness(&facts).status(), expected, "{facts:?}");
        }
    }

    #[test]
    fn a_lost_majority_is_named() {
        let status = GroupStatus { voters: [1, 2, 3, 4].map(NodeId).to_vec(), ..group().status };
        let unreachable = |unreachable: &[u64]| {
            let unreachable = unreachable.iter().copied().map(NodeId).collect();
            no_quorum_detail(&GroupFacts { status: status.clone(), unreachable, ..group() })
        };
        assert!(unreachable(&[3, 4]).contains("nodes 3, 4 do not answer"), "{}", unreachable(&[3, 4]));
        assert!(unreachable(&[]).contains("no leader has had a majority"), "{}", unreachable(&[]));
    }

    #[test]
    fn no_recovery_is_advised_while_a_node_runs_but_a_certificate_is_refused() {
        let gone = GroupFacts {
            unreachable: vec![NodeId(2), NodeId(3)],
            most_up_to_date: Some(NodeId(1)),
            ..group()
        };
        assert!(no_quorum_detail(&gone).contains("cluster recover"));
        let tls_failure = Some((NodeId(3), "the peer's certificate has expired".to_owned()));
        let advice = no_quorum_detail(&GroupFacts { tls_failure, ..gone });
        assert!(advice.contains("node 3 runs, but the peer's certificate has expired"), "{advice}");
        assert!(!advice.contains("recover"), "{advice}");
    }
}
