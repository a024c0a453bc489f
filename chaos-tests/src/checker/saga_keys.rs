//! A key never has two sagas that are not compensated: of any two, one was compensated before the other
//! began.

use std::collections::BTreeMap;

use super::index::{Index, SagaTrace};
use crate::history::{Time, WaitingSaga};

/// The time in which a saga has certainly held its key.
struct Tenure<'a> {
    saga: &'a str,
    from: Time,
    until: Time,
}

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut tenures = BTreeMap::<_, Vec<_>>::new();
    for (saga, trace) in index.waiting_sagas() {
        tenures.entry(&saga.saga_key).or_default().extend(tenure(index, saga, trace));
    }

    let mut violations = Vec::new();
    for (key, tenures) in tenures {
        for (position, one) in tenures.iter().enumerate() {
            let others = tenures.iter().skip(position + 1);
            let overlapping = others.filter(|other| one.from < other.until && other.from < one.until);
            violations
                .extend(overlapping.map(|other| format!("{} and {} both had {key}", one.saga, other.saga)));
        }
    }
    violations
}

/// `None` if nothing shows that the saga has started. A start without a response shows in its messages.
fn tenure<'a>(index: &Index<'_>, saga: &'a WaitingSaga, trace: &SagaTrace<'_>) -> Option<Tenure<'a>> {
    let accepted = index.keys.get(saga.key.as_str()).and_then(|trace| Some(trace.accepted.first()?.0));
    let arrivals = saga.steps.iter().filter_map(|step| index.arrived(step.action.as_deref()?));
    let from = arrivals.chain(accepted).min()?;

    // The client learns of the end later than the hub, which may have given the key away by then.
    let undone = saga.steps.iter().filter_map(|step| index.done(step.compensation.as_deref()?));
    let until = match trace.ended {
        Some((_, false)) => undone.max().unwrap_or(0),
        Some((_, true)) | None => Time::MAX,
    };
    Some(Tenure { saga: &saga.key, from, until })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, checkout};
    use crate::history::{Answer, Event};

    fn first() -> Script {
        Script::default().start_checkout("a", "order")
    }

    #[test]
    fn an_open_or_completed_saga_keeps_its_key() {
        first().start_checkout("b", "other").passes(check);
        first().start_checkout("b", "order").fails(check, "a and b both had order");
        first().end_saga("a", true).start_checkout("b", "order").fails(check, "a and b both had order");
    }

    #[test]
    fn a_key_is_free_only_after_the_last_compensation() {
        let refunded = |script: Script| script.deliver("a.refund", Answer::Done);
        refunded(first()).start_checkout("b", "order").end_saga("a", false).passes(check);
        refunded(first().start_checkout("b", "order")).end_saga("a", false).fails(check, "both had order");
    }

    #[test]
    fn a_start_without_a_response_counts_once_a_step_arrives() {
        let sent = first().then(Event::SagaSent(checkout("b", "order")));
        sent.passes(check);
        sent.arrive("b.pay").fails(check, "both had order");
    }
}
