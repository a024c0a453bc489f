//! Finds what is wrong in the state of the hub. Each cause is one finding, with its next step.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::backlog::{Backlog, BacklogLimits};
use hub_core::breaker::{Mode, Record};
use hub_core::control::{DataLoss, State};
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{self, BlockedKeyCount};
use hub_core::port::{Check, ClusterStatus, NodeStatus, Readiness, Trouble};
use hub_core::registry::{CheckKind, DeliveryMode, Health, Instance, Pause, PauseCause, Service};
use hub_core::schedule::Run;
use hub_core::stats::{Bottlenecks, Outboxes};
use hub_core::time::Timestamp;
use hub_core::transaction;
use hub_types::command;
use hub_types::enums::OutboxStatus;
use hub_types::message::WaitingFor;
use hub_types::overview::{Finding, Severity};
use hub_types::relay::OutboxView;
use hub_types::stats::LimitedBy;

use crate::current_stats::Polls;
use crate::enums::ServiceStatus;
use crate::v1::limited_by::describe_limit;
use crate::v1::message::{forced_open, service_blocker};
use crate::v1::ownership::Reach;
use crate::v1::service::service_status;
use crate::v1::stats::outbox_view;

/// If a message has waited for this long without another cause, its service is too slow, or has no consumer.
pub(super) const SLOW_THRESHOLD: Duration = Duration::from_secs(60);

fn waiting_finding(severity: Severity, found: WaitingFor) -> Finding {
    Finding {
        action: found.action,
        until: found.until,
        ..Finding::new(found.reason, severity, found.explanation, "")
    }
}

/// A manager sees the findings about its services, and those that stop every service.
pub(super) fn is_within(finding: &Finding, reach: Reach<'_>) -> bool {
    match &finding.service {
        Some(service) => reach.includes(service),
        None => {
            reach.is_all() || matches!(&*finding.kind, "no_leader" | "cluster_resume" | "transactions_paused")
        }
    }
}

/// Whether the finding explains why the messages of its service are not delivered.
pub(super) fn blocks_delivery(finding: &Finding) -> bool {
    finding.service.is_some() && !matches!(&*finding.kind, "dead_letters" | "health_check")
}

/// Whether messages wait because their service was paused after an answer 410.
pub(super) fn is_gone(finding: &Finding) -> bool {
    finding.kind == "service_resume" && finding.known_severity() > Some(Severity::Notice)
}

/// Names a message that got the answer 410. Resuming the service does not help while this message waits.
pub(super) fn set_culprit(finding: &mut Finding, id: MessageId) {
    finding.explanation.push_str(&format!(
        "; message {id} got this answer, and would pause them again: cancel or correct it before you resume them"
    ));
    finding.action = Some(command::messages_get(id));
}

/// The state that is examined.
pub(super) struct Inputs<'a> {
    /// The control state.
    pub(super) state: &'a State,
    /// The backlogs by service.
    pub(super) backlogs: &'a BTreeMap<ServiceName, Backlog>,
    /// How long the first deliverable message of each service has been waiting.
    pub(super) waits: &'a BTreeMap<ServiceName, Duration>,
    /// The last polls of consumers.
    pub(super) polls: &'a Polls,
    /// What limits each service that the hub pushes to.
    pub(super) bottlenecks: &'a Bottlenecks,
    /// The nodes and groups.
    pub(super) cluster: &'a ClusterStatus,
    /// Whether the cluster cannot lose another node, although `cluster` still shows all of them as live.
    pub(super) is_fragile: bool,
    /// The checks of this node.
    pub(super) readiness: &'a Readiness,
    /// The current time.
    pub(super) now: Timestamp,
}

/// Finds everything that the state shows.
pub(super) fn find(inputs: &Inputs<'_>) -> Vec<Finding> {
    let mut found = cluster_findings(inputs);
    found.extend(data_loss_finding(inputs.state));
    found.extend(pause_finding(inputs.state));
    found.extend(stuck_transactions_finding(inputs.state));
    // A restored cluster delivers nothing to anybody, which is one finding.
    let restore_hold = inputs.state.restore_hold.is_some();
    let unregistered = inputs.backlogs.keys().filter(|name| !inputs.state.services.contains_key(*name));
    for name in inputs.state.services.keys().chain(unregistered) {
        let backlog = inputs.backlogs.get(name).copied().unwrap_or_default();
        if !restore_hold {
            found.extend(service_finding(inputs, name, &backlog));
        }
        found.extend(dead_letters_finding(name, &backlog));
    }
    found
}

/// Puts the worst first.
pub(super) fn sort(findings: &mut [Finding]) {
    findings.sort_by_key(|finding| (Reverse(finding.known_severity()), Reverse(finding.messages)));
}

fn cluster_findings(inputs: &Inputs<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    let status = &command::cluster_status();
    let own = inputs.readiness.troubles();

    // A node whose disk hangs cannot store a vote, so it does not learn who leads.
    let is_stalled = own.iter().any(|trouble| trouble.check == Check::PROGRESS);
    for (group, state) in inputs.cluster.groups().filter(|(_, group)| group.leader.is_none() && !is_stalled) {
        let voters = state.voters.len();
        let explanation = format!(
            "{} has no leader: nothing can be written until a majority of its {voters} nodes answers",
            group.into_str()
        );
        found.push(Finding::new("no_leader", Severity::Critical, explanation, status));
    }
    for node in &inputs.cluster.nodes {
        let id = node.id.0;
        let finding = if !node.live {
            let finding =
                Finding::new("node_away", Severity::Critical, format!("node {id} does not answer"), status);
            Finding { since: node.last_seen_ago.map(|time| inputs.now.minus(time)), ..finding }
        } else if node.draining {
            let undrain = command::cluster_undrain(id);
            Finding::new("node_draining", Severity::Notice, format!("node {id} takes no new work"), &undrain)
        } else {
            continue;
        };
        found.push(Finding { node: Some(id), ..finding });
    }
    found.extend(quorum_finding(inputs, &own));
    for node in inputs.cluster.nodes.iter().filter(|node| node.live) {
        let troubles = if node.id == inputs.cluster.node_id { &own } else { &node.troubles };
        found.extend(troubles.iter().filter_map(|trouble| check_finding(node, trouble)));
    }
    if let Some(restore_hold) = &inputs.state.restore_hold {
        // An external database has its own history, and shows as `data_loss` if that is older.
        let messages = if inputs.state.database.marker.is_some() { "" } else { "messages, " };
        let explanation = format!(
            "the cluster was restored and delivers nothing yet. Whatever came after {} may be lost: {messages}sagas, \
             signals, transactions, erasures, and changes to services, secrets, subscriptions, schedules, access rules and \
             revocations",
            restore_hold.backup_at
        );
        let finding =
            Finding::new("cluster_resume", Severity::Critical, explanation, &command::cluster_resume());
        let messages = inputs.backlogs.values().map(|backlog| backlog.depth).sum();
        found.push(Finding { messages, since: Some(restore_hold.backup_at), ..finding });
    }
    found
}

/// What threatens the cluster although all its nodes seem to answer: one has just stopped, or only one or two
/// are left.
fn quorum_finding(inputs: &Inputs<'_>, own: &[Trouble]) -> Option<Finding> {
    let nodes = &inputs.cluster.nodes;
    let voters = &inputs.cluster.control.voters;
    if nodes.iter().any(|node| !node.live) {
        return None;
    }
    // A refused certificate or a hung disk makes the cluster fragile, too, and has a finding of its own.
    let mut troubles = nodes.iter().flat_map(|node| &node.troubles).chain(own);
    let is_explained =
        troubles.any(|trouble| [Check::RAFT_CERTIFICATE, Check::PROGRESS].contains(&&*trouble.check));
    let (severity, explanation) = match (nodes.as_slice(), voters.len()) {
        (_, 3..) if inputs.is_fragile && !is_explained => {
            let is_catching_up = inputs.cluster.groups().any(|(_, group)| !group.catching_up.is_empty());
            let cause = if is_catching_up { "is still catching up" } else { "has stopped answering" };
            (Severity::Critical, format!("a node {cause}, and the cluster cannot lose another one"))
        }
        (_, 2) => {
            let explanation =
                "only two nodes vote: if either stops, the cluster has no majority; add a third one";
            (Severity::Warning, explanation.to_owned())
        }
        ([last], _) if was_multi_node(inputs.state) => {
            let explanation = format!("node {} is the only one left of its cluster: add two others", last.id);
            (Severity::Warning, explanation)
        }
        _ => return None,
    };
    Some(Finding::new("node_away", severity, explanation, &command::cluster_status()))
}

/// Whether all nodes are live, and each group can lose one. A cluster that grows is not there yet: newcomers
/// vote in `control` before they have copied the database of `messages`.
pub(super) fn is_fully_redundant(cluster: &ClusterStatus) -> bool {
    cluster.groups().all(|(_, group)| group.voters.len() > 2) && cluster.nodes.iter().all(|node| node.live)
}

/// Whether the cluster has ever had more than one node: the first one has the id 1. Each restore gives its
/// only node the next id.
fn was_multi_node(state: &State) -> bool {
    usize::try_from(state.last_node.0).is_ok_and(|last| last > 1 + state.origins.len())
}

/// A check of a node that does not succeed, unless another finding covers it.
fn check_finding(node: &NodeStatus, trouble: &Trouble) -> Option<Finding> {
    if ["control", "messages", "drain", "restore"].contains(&trouble.check.as_str()) {
        return None;
    }
    if trouble.check == Check::REPLICATION {
        return Some(Finding::new(
            "node_behind",
            Severity::Critical,
            &trouble.detail,
            &command::cluster_status(),
        ));
    }
    if trouble.check == Check::REPLICAS {
        let explanation = format!("node {}: {}", node.id, trouble.detail);
        let finding = Finding::new(
            "replicas_differ",
            Severity::Critical,
            explanation,
            &command::health(&node.rest_url),
        );
        return Some(Finding { node: Some(node.id.0), ..finding });
    }

    let is_refused = [Check::RAFT_CERTIFICATE, Check::REST_CERTIFICATE].contains(&trouble.check.as_str());
    let severity = if trouble.failing || is_refused { Severity::Critical } else { Severity::Warning };
    let explanation = format!("node {}: {}: {}", node.id, trouble.check, trouble.detail);
    let finding = Finding::new("node_check", severity, explanation, &command::health(&node.rest_url));
    Some(Finding { node: Some(node.id.0), ..finding })
}

fn data_loss_finding(state: &State) -> Option<Finding> {
    let loss = state.database.loss.as_ref()?;
    let since = Some(loss.since).filter(|since| *since > Timestamp::EPOCH);
    let transactions: Vec<_> = loss.commits.iter().map(|id| id.0).collect();

    let resume = command::cluster_resume();
    let span = match since {
        Some(since) => format!("between {since} and {}", loss.until),
        None => format!("before {}", loss.until),
    };
    let commits = match transactions.as_slice() {
        [] => String::new(),
        [only] => format!("; the committed transaction {only} has lost a message"),
        all => format!(
            "; {} committed transactions have lost messages (`message-hub overview --output json` lists them)",
            all.len()
        ),
    };
    let runs = lost_runs(state, loss);
    let forgotten = if loss.until.since(loss.since) > transaction::RETENTION {
        "; transactions that ended over a minute before the failover are not listed, and their messages may be lost, held again \
         (the finding `unknown_transactions`), or expired as `release_unknown`"
    } else {
        ""
    };
    let explanation = format!(
        "PostgreSQL went back in time: messages accepted {span} may be lost, and those delivered or cancelled then may arrive \
         again{commits}{runs}{forgotten}; have the senders repeat what has not arrived, and only then end this finding with `{resume}`"
    );

    // The command erases the span and the list, so it is not offered as the next step.
    let finding = Finding::new("data_loss", Severity::Critical, explanation, "");
    Some(Finding { since, transactions, action: None, ..finding })
}

/// Names the schedules whose last run may be lost. The hub is their sender, and does not repeat a run.
fn lost_runs(state: &State, loss: &DataLoss) -> String {
    const MAX_NAMES: usize = 20;

    let is_in_span = |run: &Run| (loss.since..=loss.until).contains(&run.message.time());
    let affected =
        state.schedules.values().filter(|schedule| schedule.last_run.as_ref().is_some_and(is_in_span));
    let names: Vec<_> = affected.map(|schedule| schedule.name.as_str()).collect();

    let list = match names.len() {
        0 => return String::new(),
        1..=MAX_NAMES => names.join(", "),
        count => format!("{} and {} more", names[..MAX_NAMES].join(", "), count - MAX_NAMES),
    };
    format!("; the last run of these schedules may be lost, and `schedules run` repeats it: {list}")
}

fn pause_finding(state: &State) -> Option<Finding> {
    let resume =
        if state.restore_hold.is_some() { command::cluster_resume() } else { command::transactions_resume() };
    let explanation = "all transactions and sagas are paused";
    let finding = || Finding::new("transactions_paused", Severity::Warning, explanation, &resume);
    state.transactions.pause.is_some().then(finding)
}

/// The transactions that need a person, also while all are paused.
fn stuck_transactions_finding(state: &State) -> Option<Finding> {
    let mut stuck = state.transactions.all().values().filter(|transaction| transaction.needs_operator());
    let first = stuck.next()?;
    let explanation = match stuck.count() {
        0 => format!("transaction {} needs a person: a participant did not follow its decision", first.id),
        others => {
            format!("{} transactions need a person: participants did not follow the decision", others + 1)
        }
    };
    let finding =
        Finding::new("transactions_stuck", Severity::Critical, explanation, &command::transactions_stuck());
    Some(Finding { since: Some(first.created_at), ..finding })
}

/// Why the open messages of a service are not delivered.
fn service_finding(inputs: &Inputs<'_>, name: &ServiceName, backlog: &Backlog) -> Option<Finding> {
    let service = inputs.state.services.get(name);
    if let Some(found) = service_blocker(name, inputs.state, inputs.now) {
        let pause = service.and_then(|service| service.pause.as_ref());
        let is_gone = |pause: &Pause| pause.cause == PauseCause::Gone;
        let severity = match &*found.reason {
            // Nobody has asked for this pause.
            "service_resume" if backlog.depth > 0 && pause.is_some_and(is_gone) => Severity::Warning,
            "service_resume" => Severity::Notice,
            // Nothing has been sent to a name without a service.
            "registration" if backlog.depth == 0 => return None,
            _ => Severity::Critical,
        };
        let since = pause.map(|pause| pause.since).or(backlog.oldest);
        return Some(waiting_finding(severity, found).service(name, backlog.depth, since));
    }
    let breaker = inputs.state.breakers.get(name);
    let idle_at = (backlog.depth == 0).then_some(inputs.now);
    let found = service
        .zip(breaker)
        .and_then(|(service, record)| Some((record, breaker_finding(service, record, idle_at)?)));
    if let Some((record, finding)) = found {
        return Some(finding.service(name, backlog.depth, record.opened_at()));
    }
    if let Some((service, &wait)) = service.zip(inputs.waits.get(name)) {
        // Messages with a short time to live expire before they have waited for long.
        let unpolled_for =
            inputs.polls.unpolled_since(service, backlog, wait).map(|since| inputs.now.since(since));
        if wait >= SLOW_THRESHOLD || unpolled_for >= Some(SLOW_THRESHOLD) {
            return Some(backlog_finding(inputs, service, backlog, wait));
        }
    }
    let service =
        service.filter(|service| service_status(service, inputs.state) == ServiceStatus::Critical)?;
    let explanation = format!("no instance of {name} passes its health check; messages still go to all");
    let health = command::services_health(name);
    let since = service.instances.values().map(|instance| instance.health_since).max();
    let finding = Finding::new("health_check", Severity::Warning, explanation, &health);
    Some(finding.service(name, backlog.depth, since))
}

/// The first due message has waited for long, although nothing holds deliveries back.
fn backlog_finding(inputs: &Inputs<'_>, service: &Service, backlog: &Backlog, wait: Duration) -> Finding {
    let name = &service.name;
    if let Some(bottleneck) = inputs.bottlenecks.get(name) {
        let LimitedBy { explanation, action, .. } = describe_limit(*bottleneck, service);
        let finding = Finding::new("backlog", Severity::Warning, explanation, &action);
        return finding.service(name, backlog.depth, Some(inputs.now.minus(wait)));
    }

    let unpolled_since = inputs.polls.unpolled_since(service, backlog, wait);
    let explanation = match service.delivery.mode {
        DeliveryMode::Pull if unpolled_since.is_some() => {
            format!("{name} has no consumer: nobody has polled for its messages")
        }
        // A node has not said who polls it.
        DeliveryMode::Pull if backlog.in_flight == 0 && !inputs.polls.is_polled(name) => {
            format!("the messages of {name} wait for a consumer")
        }
        DeliveryMode::Pull => format!("{name} does not keep up with its messages"),
        DeliveryMode::Push => format!("the messages of {name} arrive faster than they are delivered"),
        DeliveryMode::Topic => {
            format!("publications of {name} wait for the hub to copy them to its subscribers")
        }
    };

    let since = unpolled_since.unwrap_or_else(|| inputs.now.minus(wait));
    let finding = Finding::new("backlog", Severity::Warning, explanation, &command::services_backlog(name));
    finding.service(name, backlog.depth, Some(since))
}

/// Messages that failed and will be tried again. `last` is one of them.
pub(super) fn retries_finding(backlog: &Backlog, last: &message::Record, state: &State) -> Finding {
    let name = &last.message.target;
    let why = last.error_message.as_deref().unwrap_or("no answer");
    let explanation = format!("deliveries to {name} fail and are tried again: {why}");
    let is_pushed = state.services.get(name).is_none_or(|service| service.is_pushed());
    let command =
        if is_pushed { command::services_test(name) } else { command::messages_get(last.message.id) };
    let finding = Finding::new("retry", Severity::Warning, explanation, &command);
    let finding = Finding { until: last.retry_at, ..finding };
    finding.service(name, backlog.depth, Some(last.message.created_at))
}

/// Strict messages that are still snoozed after their `max_age`. `oldest` is the first of `count`.
pub(super) fn snoozed_finding(oldest: &message::Record, count: u64) -> Finding {
    let (id, name) = (oldest.message.id, &oldest.message.target);
    let explanation = format!(
        "{name} still snoozes the strict message {id}, which is older than its max_age: it blocks its ordering key \
         until it is delivered or cancelled"
    );

    let finding = Finding::new("snoozed", Severity::Warning, explanation, &command::messages_get(id));
    finding.service(name, count, Some(oldest.message.created_at))
}

pub(super) fn blocked_keys_finding(blocked: &BlockedKeyCount, backlog: &Backlog, now: Timestamp) -> Finding {
    let BlockedKeyCount { target, keys, dead_letters, longest } = blocked;
    let subject = match keys {
        1 => format!("an ordering key of {target} is blocked"),
        _ => format!("{keys} ordering keys of {target} are blocked"),
    };
    let (severity, explanation) = match dead_letters {
        0 => (Severity::Warning, format!("{subject} by a long lease or by retries")),
        _ if dead_letters == keys => (Severity::Critical, format!("{subject} by a dead letter")),
        _ => (Severity::Critical, format!("{subject}, {dead_letters} of them by a dead letter")),
    };

    let finding =
        Finding::new("blocked_keys", severity, explanation, &command::services_blocked_keys(target));
    finding.service(target, backlog.depth, Some(now.minus(*longest)))
}

/// A backlog without room for a message of its average size. `wait` is that of its first deliverable message.
pub(super) fn backlog_full_finding(
    name: &ServiceName,
    backlog: &Backlog,
    wait: Option<Duration>,
    limits: &BacklogLimits,
) -> Option<Finding> {
    let average_bytes = backlog.bytes.checked_div(backlog.depth)?;
    let bound = limits.exceeded_bound(backlog.depth, backlog.bytes, average_bytes, wait)?;

    let explanation = format!("the backlog of {name} is full, so messages for it are refused: {bound}");
    let finding =
        Finding::new("backlog_full", Severity::Critical, explanation, &command::services_backlog(name));
    Some(finding.service(name, backlog.depth, None))
}

/// `idle_at` is the current time, if no message waits.
fn breaker_finding(service: &Service, record: &Record, idle_at: Option<Timestamp>) -> Option<Finding> {
    let name = &service.name;
    let retry_at = record.retry_at();
    if let Some(explanation) = forced_open(name, record) {
        let auto = command::breakers_auto(name);
        let finding = Finding::new("circuit_breaker", Severity::Warning, explanation, &auto);
        return Some(Finding { until: record.mode_until, ..finding });
    }
    let delivers = matches!(record.mode, Mode::ForcedClosed | Mode::Observe);
    let due = retry_at.filter(|_| !delivers)?;
    if idle_at.is_some_and(|now| due <= now) {
        // The breaker closes only with the next messages, and an idle service may have none for days.
        if has_recovered(service, record) {
            return None;
        }
        let explanation =
            format!("deliveries to {name} failed; its next messages will test whether it is back");
        let reset = command::breakers_reset(name);
        return Some(Finding::new("circuit_breaker", Severity::Notice, explanation, &reset));
    }
    let explanation = format!("deliveries to {name} fail, so its circuit breaker is open");
    let show = command::breakers_show(name);
    let finding = Finding::new("circuit_breaker", Severity::Critical, explanation, &show);
    Some(Finding { until: retry_at, ..finding })
}

/// Whether a health check shows that the service works again since its last delivery failed.
fn has_recovered(service: &Service, record: &Record) -> bool {
    let failed_at = record.last_failure.max(record.opened_at());
    let is_back = |instance: &Instance| {
        !instance.maintenance && instance.health == Health::Passing && Some(instance.health_since) > failed_at
    };
    service.health_check.kind != CheckKind::None && service.instances.values().any(is_back)
}

pub(super) fn outbox_findings(outboxes: &Outboxes, now: Timestamp) -> impl Iterator<Item = Finding> {
    outboxes.iter().filter(|(_, outbox)| outbox.needs_operator()).map(move |(name, outbox)| {
        let OutboxView { since, explanation, .. } = outbox_view(name, &outbox, now);
        let severity =
            if outbox.status == OutboxStatus::Silent { Severity::Critical } else { Severity::Warning };

        // The next step is at the application, where no command of the hub reaches.
        Finding { action: None, ..Finding::new("outbox", severity, explanation, "") }.service(name, 0, since)
    })
}

fn dead_letters_finding(name: &ServiceName, backlog: &Backlog) -> Option<Finding> {
    let count = backlog.dead_letters;
    let explanation = match count {
        0 => return None,
        1 => format!("{name} has a dead letter"),
        _ => format!("{name} has {count} dead letters"),
    };
    let list = command::dead_letters_list(name);
    Some(Finding::new("dead_letters", Severity::Warning, explanation, &list).service(name, count, None))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hub_core::breaker::Phase;
    use hub_core::control::{Command, Gone, HealthChange};
    use hub_core::formats::Formats;
    use hub_core::id::NodeId;
    use hub_core::port::{GroupStatus, Role};

    use super::*;
    use crate::v1::tests::{STOCK_URL, at, with_stock};

    fn cluster(voters: &[u64]) -> ClusterStatus {
        let node = |id: &u64| NodeStatus {
            id: NodeId(*id),
            rest_url: String::new(),
            raft_addr: String::new(),
            version: String::new(),
            role: Role::Voter,
            live: true,
            last_seen_ago: None,
            draining: false,
            applied: BTreeMap::new(),
            tls: None,
            troubles: Vec::new(),
        };
        let leader = voters.first().copied().map(NodeId);
        let voting = voters.iter().copied().map(NodeId).collect();
        ClusterStatus {
            cluster_id: Some(1),
            generation: 1,
            node_id: NodeId(1),
            control: GroupStatus { leader, voters: voting, ..GroupStatus::default() },
            messages: None,
            nodes: voters.iter().map(node).collect(),
            formats: Formats::default(),
            keeps_dead_letters: false,
            restore_hold: None,
            store: None,
        }
    }

    /// The findings, while `depth` messages wait for the only service.
    fn found(state: &State, cluster: &ClusterStatus, is_fragile: bool, depth: u64) -> Vec<Finding> {
        let backlog = Backlog { depth, ..Backlog::default() };
        find(&Inputs {
            state,
            backlogs: &BTreeMap::from([("stock".parse().unwrap(), backlog)]),
            waits: &BTreeMap::new(),
            polls: &Polls::default(),
            bottlenecks: &Bottlenecks::new(),
            cluster,
            is_fragile,
            readiness: &Readiness::default(),
            now: at(60),
        })
    }

    #[test]
    fn a_pause_that_nobody_asked_for_is_a_warning_while_messages_wait() {
        let gone = Gone {
            service: "stock".parse().unwrap(),
            instance: "a".parse().unwrap(),
            url: STOCK_URL.into(),
            as_of: at(0),
        };
        let state = with_stock(CheckKind::None, vec![(5, Command::Gone(gone))]);
        for (depth, severity) in [(0, Severity::Notice), (1, Severity::Warning)] {
            let mut found = found(&state, &cluster(&[1]), false, depth);
            assert_eq!(found.len(), 1, "{found:?}");
            let finding = found.remove(0);
            assert_eq!((&*finding.kind, finding.known_severity()), ("service_resume", Some(severity)));
            assert_eq!(is_gone(&finding), depth > 0);
        }
    }

    #[test]
    fn a_pull_service_without_a_consumer_is_not_called_slow() {
        let name: ServiceName = "stock".parse().unwrap();
        let state = with_stock(CheckKind::None, Vec::new());
        let mut stock = Service::clone(&state.services[&name]);
        stock.delivery.mode = DeliveryMode::Pull;
        let inputs = Inputs {
            state: &state,
            backlogs: &BTreeMap::new(),
            waits: &BTreeMap::new(),
            polls: &Polls::default(),
            bottlenecks: &Bottlenecks::new(),
            cluster: &cluster(&[1]),
            is_fragile: false,
            readiness: &Readiness::default(),
            now: at(600),
        };
        let finding = |in_flight| {
            let backlog = Backlog { depth: 3, in_flight, ..Backlog::default() };
            let found = backlog_finding(&inputs, &stock, &backlog, SLOW_THRESHOLD);
            (found.explanation, found.since)
        };

        let unpolled = "stock has no consumer: nobody has polled for its messages";
        assert_eq!(finding(0), (unpolled.to_owned(), Some(at(0))));
        assert_eq!(finding(1), ("stock does not keep up with its messages".to_owned(), Some(at(540))));
    }

    #[test]
    fn a_missing_consumer_is_found_although_its_messages_expire_within_seconds() {
        let name: ServiceName = "stock".parse().unwrap();
        let mut state = with_stock(CheckKind::None, Vec::new());
        Arc::make_mut(state.services.get_mut(&name).unwrap()).delivery.mode = DeliveryMode::Pull;

        for (second, is_found) in [(59, false), (60, true)] {
            let found = find(&Inputs {
                state: &state,
                backlogs: &BTreeMap::new(),
                waits: &BTreeMap::from([(name.clone(), Duration::from_secs(10))]),
                polls: &Polls::default(),
                bottlenecks: &Bottlenecks::new(),
                cluster: &cluster(&[1]),
                is_fragile: false,
                readiness: &Readiness::default(),
                now: at(second),
            });

            assert_eq!(found.iter().any(|finding| finding.explanation.contains("has no consumer")), is_found);
        }
    }

    #[test]
    fn a_cluster_that_has_lost_nodes_is_in_danger_and_a_single_node_is_not() {
        let mut state = with_stock(CheckKind::None, Vec::new());
        state.last_node = NodeId(1);
        let severity = |state: &State, voters: &[u64], is_fragile: bool| {
            let found = found(state, &cluster(voters), is_fragile, 0);
            found.first().map(|finding| {
                assert_eq!(finding.kind, "node_away");
                finding.known_severity().unwrap()
            })
        };
        assert_eq!(severity(&state, &[1], false), None);
        assert_eq!(severity(&state, &[1], true), None, "it never had more");
        state.last_node = NodeId(8);
        assert_eq!(severity(&state, &[1], false), Some(Severity::Warning));
        assert_eq!(severity(&state, &[1, 6], false), Some(Severity::Warning));
        assert_eq!(severity(&state, &[1, 6, 8], false), None);
        assert_eq!(severity(&state, &[1, 6, 8], true), Some(Severity::Critical));
    }

    #[test]
    fn a_refused_certificate_is_critical_and_is_not_taken_for_a_node_that_has_stopped() {
        let mut cluster = cluster(&[1, 2, 3]);
        let check = Check::RAFT_CERTIFICATE.to_owned();
        cluster.nodes[2].troubles.push(Trouble {
            check,
            detail: "it has expired".to_owned(),
            failing: false,
        });
        let found = found(&with_stock(CheckKind::None, Vec::new()), &cluster, true, 0);
        let found: Vec<_> =
            found.iter().map(|finding| (&*finding.kind, finding.known_severity(), finding.node)).collect();
        assert_eq!(found, [("node_check", Some(Severity::Critical), Some(3))]);
    }

    #[test]
    fn a_node_that_does_not_answer_has_the_time_of_its_last_answer() {
        let mut cluster = cluster(&[1, 2, 3]);
        if let Some(node) = cluster.nodes.last_mut() {
            (node.live, node.last_seen_ago) = (false, Some(Duration::from_secs(20)));
        }
        let found = found(&with_stock(CheckKind::None, Vec::new()), &cluster, false, 0);
        let away = found.iter().find(|finding| finding.node == Some(3));
        assert_eq!(away.and_then(|finding| finding.since), Some(at(40)));
    }

    #[test]
    fn a_cluster_is_whole_once_each_group_has_three_voters() {
        let with_messages = |voters: &[u64]| {
            let messages = Some(cluster(voters).control);
            ClusterStatus { messages, ..cluster(&[1, 2, 3]) }
        };
        assert!(is_fully_redundant(&cluster(&[1, 2, 3])), "a database keeps the messages");
        assert!(is_fully_redundant(&with_messages(&[1, 2, 3])));
        assert!(!is_fully_redundant(&with_messages(&[1])), "newcomers still copy the messages");
        assert!(!is_fully_redundant(&cluster(&[1, 2])));
    }

    #[test]
    fn a_health_check_ends_the_notice_of_a_service_that_gets_no_messages() {
        let name: ServiceName = "stock".parse().unwrap();
        let health = |health| {
            let service = name.clone();
            let instance = "a".parse().unwrap();
            Command::SetHealth(vec![HealthChange { service, instance, url: STOCK_URL.into(), health }])
        };
        let fails = health(Health::Critical);
        let passes = health(Health::Passing);
        let state = with_stock(CheckKind::Http, vec![(5, fails), (20, passes)]);
        let severity = |failed: i64, idle: bool| {
            let phase = Phase::Open { opened_at: at(1), retry_at: at(30), retry_after_until: None };
            let record = Record { phase, last_failure: Some(at(failed)), ..Record::default() };
            let found = breaker_finding(&state.services[&name], &record, idle.then(|| at(60)));
            found.map(|finding| finding.known_severity().unwrap())
        };
        assert_eq!(severity(10, true), None);
        assert_eq!(severity(25, true), Some(Severity::Notice), "it has failed since");
        assert_eq!(severity(10, false), Some(Severity::Critical), "messages wait");
    }
}
