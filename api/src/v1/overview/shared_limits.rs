//! Finds the limits that all callers share and that are nearly used up, and who uses the most.

use hub_core::control::State;
use hub_core::limit::OwnerUsage;
use hub_core::schedule::MAX_SCHEDULES;
use hub_types::overview::{Finding, Severity};

use crate::hub::Hub;

pub(super) fn findings(hub: &Hub, state: &State) -> Vec<Finding> {
    let options = hub.options.get();
    let max_transactions = usize::try_from(options.max_transactions).unwrap_or(usize::MAX);
    let limits = [
        ("schedules", &state.schedules_by_sender(), MAX_SCHEDULES),
        ("open transactions", state.transactions.open_by_owner(), max_transactions),
        ("calls that wait for a message on this node", &hub.long_polls.usage(), options.max_in_flight),
        ("calls that wait for a change on this node", &hub.watches.usage(), options.watch_limit()),
    ];

    let all = limits.into_iter().chain(state.sagas.usage(options.saga_limits));
    all.filter_map(|(what, usage, limit)| finding(what, usage, limit)).collect()
}

fn finding(what: &str, usage: &OwnerUsage, limit: usize) -> Option<Finding> {
    let total = usage.total();
    let (owner, own) = usage.heaviest().filter(|_| total >= limit - limit / 10)?;

    let explanation = format!(
        "there are {total} {what}, and {owner} has {own} of them; above {limit}, only callers with less than a tenth of that get more"
    );
    Some(Finding { action: None, ..Finding::new("shared_limit", Severity::Warning, explanation, "") })
}
