//! Each idempotency key has one id, however often its request is repeated, and only what was sent arrives.

use std::collections::{BTreeMap, BTreeSet};

use super::index::Index;

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for (key, trace) in &index.keys {
        let acknowledged = trace.accepted.iter().map(|(_, id)| *id);
        let delivered = trace.arrivals.iter().map(|arrival| arrival.publication.unwrap_or(arrival.id));
        let ids: BTreeSet<_> = acknowledged.chain(delivered).collect();
        if ids.len() > 1 {
            violations.push(format!("{key} has the ids {ids:?}"));
        }

        let mut ids_by_target = BTreeMap::<_, BTreeSet<_>>::new();
        for arrival in &trace.arrivals {
            ids_by_target.entry(arrival.target).or_default().insert(arrival.id);
        }
        for (target, ids) in ids_by_target {
            if !trace.sent.is_some_and(|(_, message)| message.targets.iter().any(|meant| meant == target)) {
                violations.push(format!("{key} arrived at {target}, but was not sent there"));
            } else if ids.len() > 1 {
                violations.push(format!("{key} arrived at {target} as {ids:?}"));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, attempt, message};
    use crate::history::{Event, Work};

    fn copy(id: &str) -> Event {
        Event::Arrived { attempt: attempt("a", 1), id: id.into(), publication: Some("a".into()) }
    }

    #[test]
    fn a_repeat_must_not_make_a_second_message() {
        let accepted = Script::default().accept(message("a", Work::Plain));
        accepted
            .clone()
            .then(Event::Accepted { key: "a".into(), id: "b".into() })
            .fails(check, "has the ids");

        let unacknowledged = Event::Arrived { attempt: attempt("a", 1), id: "b".into(), publication: None };
        accepted.then(unacknowledged).fails(check, "has the ids");
    }

    #[test]
    fn a_subscriber_must_not_get_two_copies() {
        let published = Script::default().accept(message("a", Work::Publication));
        published.then(copy("b")).then(copy("c")).fails(check, "arrived at target as");
    }

    #[test]
    fn what_nobody_sent_must_not_arrive() {
        Script::default().arrive("a").fails(check, "was not sent");
    }

    #[test]
    fn a_message_may_arrive_twice_and_without_an_acknowledgement() {
        let sent = Script::default().then(Event::Sent(message("a", Work::Impatient)));
        sent.clone().arrive("a").arrive("a").passes(check);
        sent.then(copy("b")).then(copy("b")).passes(check);
    }
}
