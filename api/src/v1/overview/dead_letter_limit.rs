//! Warns that dead letters approach their limit on bytes, and names the services whose messages it refuses.

use hub_core::id::ServiceName;
use hub_core::message::DeadLetterLoad;
use hub_types::command;
use hub_types::overview::{Finding, Severity};

/// The share of the limit from which it warns.
const WARNING_RATIO: f64 = 0.5;

pub(super) fn findings(load: &DeadLetterLoad) -> Vec<Finding> {
    let finding = |service: &ServiceName, severity, consequence: &str| {
        let explanation = format!(
            "dead letters take {:.0} % of messages.dead_letter_bytes, and {consequence}: replay or discard those \
             of {service}, or raise the limit",
            (load.ratio * 100.0).floor()
        );
        let list = command::dead_letters_list(service);
        Finding {
            service: Some(service.clone()),
            ..Finding::new("dead_letter_limit", severity, explanation, &list)
        }
    };

    if load.excessive.is_empty() {
        let heaviest = load.heaviest.iter().filter(|_| load.ratio >= WARNING_RATIO);
        let consequence =
            |service| format!("at the limit, messages for {service} will be refused while it fails");
        return heaviest.map(|service| finding(service, Severity::Warning, &consequence(service))).collect();
    }
    let at_limit = |(service, &is_failing): (&ServiceName, &bool)| {
        let when = if is_failing { "are refused" } else { "will be refused at its next dead letter" };
        let consequence = format!(
            "messages for {service} {when}, as are its topics' publications while its backlog is full"
        );
        finding(service, Severity::Critical, &consequence)
    };
    load.excessive.iter().map(at_limit).collect()
}
