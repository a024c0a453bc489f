//! No lease expires that no consumer got, unless the response that had it may have been lost. Such a lease
//! uses a retry, and can make a dead letter of a message that nobody has seen.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::index::Index;
use crate::history::{Event, SECOND, Time};

/// How long after the end of a fault a node may still work on a request that its client has given up.
const LATE_REQUEST_TIME: Time = 5 * SECOND;

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut asked = BTreeMap::new();
    let mut expired = BTreeMap::new();
    for (at, event) in index.events() {
        match event {
            Event::Leased { attempt, asked_at, extended: false, .. } => {
                asked.insert((&attempt.key, &attempt.target, attempt.number), *asked_at);
            }
            Event::LeaseExpired { attempt } => {
                expired.entry((&attempt.key, &attempt.target, attempt.number)).or_insert(at);
            }
            _ => {}
        }
    }

    let lost = lost_receives(index);
    let mut violations = Vec::new();
    for (lease @ (key, target, number), shown_at) in expired {
        if asked.contains_key(&lease) {
            continue;
        }

        // It was granted after the message was sent, and after the leases before it.
        let sent_at = index.keys.get(key.as_str()).and_then(|trace| trace.sent).map(|(at, _)| at);
        let earlier = asked.range((key, target, 0)..lease).map(|(_, asked_at)| *asked_at);
        let from = earlier.chain(sent_at).max().unwrap_or(0);

        if !lost.iter().any(|(of, span)| *of == target && span.start < shown_at && from < span.end) {
            violations
                .push(format!("lease {number} of {key} at {target} has expired, and no consumer got it"));
        }
    }
    violations
}

/// The targets of the requests whose responses were lost, and when each may have been granted leases. A
/// frozen node reads a request only when it thaws.
fn lost_receives<'a>(index: &Index<'a>) -> Vec<(&'a String, Range<Time>)> {
    let outages = outages(index);
    let lost = index.events().filter_map(|(at, event)| {
        let Event::ReceiveLost { target, asked_at } = event else { return None };
        let begun = outages.iter().filter(|outage| outage.start <= at);
        let end = begun.map(|outage| outage.end).fold(at, Time::max);
        Some((target, *asked_at..end.saturating_add(LATE_REQUEST_TIME)))
    });
    lost.collect()
}

/// The spans with at least one fault.
fn outages(index: &Index<'_>) -> Vec<Range<Time>> {
    let mut spans = Vec::new();
    let mut active = BTreeSet::new();
    let mut start = None;
    for (at, event) in index.events() {
        match event {
            Event::FaultBegan { kind, since, .. } => {
                active.insert(kind);
                start.get_or_insert(*since);
            }
            Event::FaultEnded { kind } => {
                active.remove(kind);
                spans.extend(start.take_if(|_| active.is_empty()).map(|start| start..at));
            }
            _ => {}
        }
    }
    spans.extend(start.map(|start| start..Time::MAX));
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, TARGET, attempt, message};
    use crate::history::{FaultKind, Work};

    fn send(script: Script) -> Script {
        script.accept(message("a", Work::Pulled))
    }

    fn lease(script: Script, number: u32) -> Script {
        let asked_at = script.now + 1;
        script.then(Event::Leased { attempt: attempt("a", number), asked_at, seconds: 3, extended: false })
    }

    /// A consumer gets the lease after this one, and reads that this one has expired.
    fn expire(script: Script, number: u32) -> Script {
        lease(script.wait(3), number + 1).then(Event::LeaseExpired { attempt: attempt("a", number) })
    }

    fn lose_receive(script: Script, target: &str) -> Script {
        let asked_at = script.now;
        script.then(Event::ReceiveLost { target: target.into(), asked_at })
    }

    fn begin(script: Script, kind: FaultKind) -> Script {
        let since = script.now;
        script.then(Event::FaultBegan { kind, since, evidence: String::new() })
    }

    #[test]
    fn a_lease_that_no_consumer_got_must_not_expire() {
        let sent = send(Script::default());
        expire(sent.clone(), 1).fails(check, "lease 1 of a at target has expired, and no consumer got it");
        expire(begin(sent, FaultKind::Kill), 1).fails(check, "no consumer got it");
    }

    #[test]
    fn a_consumer_may_die_with_its_lease() {
        expire(lease(send(Script::default()), 1), 1).passes(check);
    }

    #[test]
    fn the_hub_may_release_a_lease_that_no_consumer_got() {
        lease(send(Script::default()), 2).passes(check);
    }

    #[test]
    fn a_lease_may_be_lost_with_its_response() {
        expire(lose_receive(send(Script::default()), TARGET), 1).passes(check);
    }

    #[test]
    fn a_frozen_node_may_grant_a_lease_long_after_its_consumer_has_given_up() {
        let given_up = lose_receive(begin(Script::default(), FaultKind::Freeze), TARGET).wait(30);
        let thaw = Event::FaultEnded { kind: FaultKind::Freeze };

        expire(send(given_up.clone()).then(thaw.clone()), 1).passes(check);
        expire(send(given_up.then(thaw).wait(6)), 1).fails(check, "no consumer got it");
    }

    #[test]
    fn a_lost_response_explains_no_lease_of_another_service_or_time() {
        let sent = send(Script::default());

        expire(lose_receive(sent.clone(), "other"), 1).fails(check, "lease 1");
        lose_receive(expire(sent.clone(), 1), TARGET).fails(check, "lease 1");
        expire(lease(lose_receive(sent, TARGET).wait(6), 1), 2).fails(check, "lease 2");
    }
}
