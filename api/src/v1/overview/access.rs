//! Finds the schedules and subscriptions that an access rule refuses. No caller gets a 403 for those.

use hub_core::access::Denial;
use hub_core::control::State;
use hub_types::command;
use hub_types::overview::{Finding, Severity};

use crate::v1::ownership::Reach;

pub(super) fn findings(state: &State, reach: Reach<'_>) -> Vec<Finding> {
    let mut explanations = Vec::new();

    for schedule in state.schedules.values() {
        if !(schedule.enabled && reach.includes(&schedule.definition.message.sender)) {
            continue;
        }
        if let Some(denial) =
            state.access.template_denial(&schedule.definition.message).filter(Denial::is_enforced)
        {
            explanations.push(format!(
                "the schedule {} does not fire: {denial}; change the rule, or disable it",
                schedule.name
            ));
        }
    }

    for (topic, subscribers) in &state.subscriptions {
        let shown = subscribers.keys().filter(|service| reach.includes(service) || reach.includes(topic));
        for service in shown.filter(|service| state.access.withholds_copies(service, topic)) {
            explanations.push(format!("the access rule of {topic} keeps its publications from {service}: change the rule, or unsubscribe it"));
        }
    }

    let finding =
        |explanation| Finding::new("access_denied", Severity::Warning, explanation, &command::access_list());
    explanations.into_iter().map(finding).collect()
}
