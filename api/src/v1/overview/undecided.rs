//! Finds the senders that neither confirm nor discard their held messages.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::message::HoldKind;
use hub_types::command;
use hub_types::overview::{Finding, Severity};

use crate::hub::Hub;

/// How many of the oldest held messages are examined.
const MAX_MESSAGES: u32 = 1_000;
/// A sender that works has answered its check-back by then.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

pub(super) async fn findings(hub: &Hub) -> Vec<Finding> {
    let overdue = hub.clock.now().minus(GRACE_PERIOD);
    let held = hub.store_call(hub.deadline(), hub.transactions.held(overdue, None, MAX_MESSAGES)).await;
    let held = held.inspect_err(|error| tracing::warn!(%error, "the overview lacks undecided messages"));

    let mut oldest = BTreeMap::new();
    for message in held.iter().flatten() {
        if matches!(message.hold, HoldKind::Sender { check_at, .. } if check_at <= overdue) {
            oldest.entry(&message.sender).or_insert(message);
        }
    }

    let findings = oldest.into_iter().map(|(sender, message)| {
        let explanation = format!("{sender} has neither confirmed nor discarded its held messages");
        Finding {
            service: Some(sender.clone()),
            since: Some(message.created_at),
            ..Finding::new("undecided", Severity::Warning, explanation, &command::messages_get(message.id))
        }
    });
    findings.collect()
}
