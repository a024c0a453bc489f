//! Chooses and ranks the flows of a response.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use hub_core::id::ServiceName;
use hub_core::message::Flow;
use hub_core::stats::FlowCounts;
use hub_types::access::{AccessMode, Denial, DenialCount};
use hub_types::overview::Severity;
use hub_types::stats::FlowStats;

use super::snapshot::Snapshot;

/// All flows, or those around `service`. First come those that fail, then those into a topic with a failing
/// subscriber, then those with denials, then the busiest. A subscription is a flow even without traffic.
pub(super) fn ranked(snapshot: &Snapshot, service: Option<&ServiceName>) -> Vec<FlowStats> {
    let counted = &snapshot.report.flows;
    let subscriptions = snapshot.state.subscriptions.iter().flat_map(|(topic, subscribers)| {
        subscribers.keys().map(|subscriber| Flow::new(topic, subscriber, None))
    });
    let denied = denied_flows(snapshot);
    let mut flows: BTreeSet<Flow> =
        subscriptions.chain(counted.keys().chain(denied.keys()).cloned()).collect();

    let is_topic = |name: &ServiceName| snapshot.state.topic(name).is_some();
    if let Some(service) = service {
        let subscribed: HashSet<_> = flows
            .iter()
            .filter(|flow| flow.target == *service)
            .map(|flow| flow.sender.clone())
            .filter(is_topic)
            .collect();
        let published: HashSet<_> = flows
            .iter()
            .filter(|flow| flow.sender == *service)
            .map(|flow| flow.target.clone())
            .filter(is_topic)
            .collect();
        flows.retain(|Flow { sender, target }| {
            sender == service
                || target == service
                || subscribed.contains(target)
                || published.contains(sender)
        });
    }
    let idle = FlowCounts::default();
    let to_view = |flow: Flow| {
        let counts = counted.get(&flow).unwrap_or(&idle);
        let severity = snapshot.severity(&flow.target, counts);
        FlowStats {
            failing: severity.is_some(),
            severity: severity.map(|severity| severity.to_string()),
            denied: denied.get(&flow).map(|mode| mode.into_str().to_owned()),
            traffic: snapshot.traffic(&counts.total),
            sender: flow.sender,
            target: flow.target,
        }
    };
    let mut flows: Vec<FlowStats> = flows.into_iter().map(to_view).collect();
    let affected_topics: HashSet<_> =
        flows.iter().filter(|flow| flow.failing).map(|flow| flow.sender.clone()).filter(is_topic).collect();
    flows.sort_by_cached_key(|flow| {
        Reverse((
            flow.severity.as_deref().and_then(Severity::of),
            affected_topics.contains(&flow.target),
            flow.denied.is_some(),
            flow.traffic.accepted,
        ))
    });
    flows
}

/// All denials, or those by and of `service`, the most frequent first.
pub(super) fn denials(snapshot: &Snapshot, service: Option<&ServiceName>) -> Vec<DenialCount> {
    let concerns =
        |denial: &Denial| service.is_none_or(|name| [&denial.service, &denial.target].contains(&name));
    let mut found: Vec<_> = snapshot.report.denials.iter().filter(|(denial, _)| concerns(denial)).collect();

    found.sort_unstable_by_key(|&(denial, count)| (Reverse(count), denial));
    found.into_iter().map(|(denial, count)| DenialCount { denial: denial.clone(), count: *count }).collect()
}

fn denied_flows(snapshot: &Snapshot) -> HashMap<Flow, AccessMode> {
    let mut flows = HashMap::new();
    for denial in snapshot.report.denials.keys() {
        let flow = match denial.message_type {
            Some(_) => Flow::new(&denial.service, &denial.target, None),
            None => Flow::new(&denial.target, &denial.service, None),
        };
        if denial.is_enforced() || !flows.contains_key(&flow) {
            flows.insert(flow, denial.mode);
        }
    }
    flows
}
