//! A tenant never holds more leases than its service's `tenant_concurrency`.

use super::index::Index;
use super::leases::{self, Lease};
use crate::history::{Attempt, SECOND, TENANT_LIMIT, Time, Work};

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let peak = peak(index);
    let Some((at, _)) = peak.last().filter(|_| peak.len() > TENANT_LIMIT) else { return Vec::new() };

    let keys: Vec<_> = peak.iter().map(|(_, attempt)| &attempt.key).collect();
    vec![format!("{keys:?} were all leased in second {}", at / SECOND)]
}

/// The most leases that the limited tenant has certainly held at one time, with the start of each.
pub(super) fn peak<'a>(index: &Index<'a>) -> Vec<(Time, &'a Attempt)> {
    // The late ack of an earlier attempt ends a lease, too.
    let is_held = |lease: &Lease<'_>, at| {
        lease.is_held_at(at) && index.done(&lease.attempt.key).is_none_or(|done_at| at < done_at)
    };
    let is_limited = |attempt: &Attempt| {
        let sent = index.keys.get(attempt.key.as_str()).and_then(|trace| trace.sent);
        sent.is_some_and(|(_, message)| message.work == Work::Limited)
    };
    let granted = leases::collect(index).into_iter().flat_map(|leases| leases.granted);
    let mut granted: Vec<_> = granted.filter(|lease| is_limited(lease.attempt)).collect();
    granted.sort_by_key(|lease| lease.received_at);

    let (mut held, mut peak) = (Vec::new(), Vec::new());
    for lease in &granted {
        held.push(lease);
        held.retain(|held| is_held(held, lease.received_at));
        if held.len() > peak.len() {
            peak.clone_from(&held);
        }
    }
    peak.iter().map(|lease| (lease.received_at, lease.attempt)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, attempt, message};
    use crate::history::{Answer, Event};

    fn lease(script: Script, key: &str, work: Work) -> Script {
        let (attempt, asked_at) = (attempt(key, 1), script.now);
        script.accept(message(key, work)).then(Event::Leased {
            attempt,
            asked_at,
            seconds: 5,
            extended: false,
        })
    }

    fn at_the_limit() -> Script {
        lease(lease(Script::default(), "a", Work::Limited), "b", Work::Limited)
    }

    #[test]
    fn a_lease_beyond_the_limit_is_a_violation() {
        lease(at_the_limit().wait(4), "c", Work::Limited).fails(check, r#"["a", "b", "c"]"#);
    }

    #[test]
    fn an_ack_or_an_expiry_makes_room_for_another_lease() {
        let acked = at_the_limit().then(Event::Answered { attempt: attempt("a", 1), answer: Answer::Done });
        lease(acked, "c", Work::Limited).passes(check);
        lease(at_the_limit().wait(5), "c", Work::Limited).passes(check);
    }

    #[test]
    fn the_late_ack_of_an_earlier_attempt_makes_room_for_another_lease() {
        let expired = lease(Script::default(), "a", Work::Limited).wait(5);
        let again =
            Event::Leased { attempt: attempt("a", 2), asked_at: expired.now, seconds: 5, extended: false };
        let full = lease(expired.then(again), "b", Work::Limited);
        lease(full.clone(), "c", Work::Limited).fails(check, "were all leased");

        let acked = full.then(Event::Answered { attempt: attempt("a", 1), answer: Answer::Done });
        lease(acked, "c", Work::Limited).passes(check);
    }

    #[test]
    fn the_leases_of_other_work_do_not_count() {
        lease(at_the_limit(), "c", Work::Pulled).passes(check);
    }
}
