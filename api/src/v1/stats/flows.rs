//! Chooses and ranks the flows of a response.

use std::cmp::Reverse;
use std::collections::HashSet;

use hub_core::id::ServiceName;
use hub_core::stats::{Flow, FlowCounts};

use super::snapshot::Snapshot;
use super::view::FlowStats;

/// All flows, or those around `service`. First come those that fail, then those into a topic with a failing subscriber, then the
/// busiest. A subscription is a flow even without traffic.
pub(super) fn ranked(snapshot: &Snapshot, service: Option<&ServiceName>) -> Vec<FlowStats> {
    let counted = &snapshot.report.flows;
    let subscriptions = snapshot.state.subscriptions.iter().flat_map(|(topic, subscribers)| {
        subscribers.keys().map(|subscriber| Flow::new(topic, subscriber, None))
    });
    let mut flows: Vec<Flow> =
        subscriptions.filter(|flow| !counted.contains_key(flow)).chain(counted.keys().cloned()).collect();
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
        FlowStats {
            failing: snapshot.is_failing(&flow.target, counts),
            traffic: snapshot.traffic(&counts.total),
            sender: flow.sender,
            target: flow.target,
        }
    };
    flows.sort_unstable();
    let mut flows: Vec<FlowStats> = flows.into_iter().map(to_view).collect();
    let affected_topics: HashSet<_> =
        flows.iter().filter(|flow| flow.failing).map(|flow| flow.sender.clone()).filter(is_topic).collect();
    flows.sort_by_cached_key(|flow| {
        Reverse((flow.failing, affected_topics.contains(&flow.target), flow.traffic.accepted))
    });
    flows
}
