//! Work goes on during a fault that leaves a majority of the nodes with their store, not only after it.

use std::collections::BTreeSet;
use std::ops::Range;

use super::index::Index;
use crate::history::{Event, FaultKind, SECOND, Time, Work};

/// The time that the cluster has to work around a fault.
const RESUME_TIME: Time = 15 * SECOND;
/// The time after that in which each kind of work must succeed. Clients have their own pace, and also try the
/// faulty node.
const PROOF_TIME: Time = 20 * SECOND;

/// Between them, these need the store, the queue and the leader of each group.
const REQUIRED: [Work; 4] = [Work::Plain, Work::Slow, Work::Pulled, Work::Saga];

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for (kind, fault) in tolerated_faults(index) {
        let window = fault.start + RESUME_TIME..fault.start + RESUME_TIME + PROOF_TIME;
        if window.end > fault.end {
            continue;
        }
        let during = format!("during the {kind:?} from second {}", fault.start / SECOND);

        for work in REQUIRED {
            let traces = index.messages().filter(|(_, message, _)| message.work == work);
            if !traces
                .filter_map(|(.., trace)| trace.arrivals.first())
                .any(|first| window.contains(&first.at))
            {
                violations.push(format!("no {work:?} work succeeded {during}"));
            }
        }
        if !index.events().any(|(at, event)| window.contains(&at) && matches!(event, Event::Ran { .. })) {
            violations.push(format!("no schedule fired {during}"));
        }
    }
    violations
}

/// The spans with a single fault that is no outage of the whole. Two faults may hit two of the three nodes.
fn tolerated_faults(index: &Index<'_>) -> Vec<(FaultKind, Range<Time>)> {
    let mut spans = Vec::new();
    let mut active = BTreeSet::new();
    let mut alone = None;
    for (at, event) in index.events() {
        match event {
            Event::FaultBegan { kind, since, .. } => {
                active.insert(*kind);
                alone = (active.len() == 1).then_some(*since);
            }
            Event::FaultEnded { kind } => {
                active.remove(kind);
                spans.extend(alone.take().map(|since| (*kind, since..at)));
            }
            _ => {}
        }
    }

    spans.retain(|(kind, _)| !matches!(kind, FaultKind::Blackout | FaultKind::PostgresRestart));
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, message};

    /// A fault of 40 seconds. All work succeeds once, after so many seconds of it.
    fn fault_with_work_at(kind: FaultKind, seconds: u64) -> Script {
        let began = Script::default().then(Event::FaultBegan { kind, since: 0, evidence: String::new() });
        let worked = REQUIRED.into_iter().fold(began.wait(seconds), |script, work| {
            let key = format!("{work:?}");
            script.accept(message(&key, work)).arrive(&key)
        });
        worked
            .then(Event::Ran { second: 0, id: String::new(), late: 0 })
            .wait(40 - seconds)
            .then(Event::FaultEnded { kind })
    }

    #[test]
    fn work_must_go_on_beside_a_hung_disk() {
        fault_with_work_at(FaultKind::HungDisk, 20).passes(check);
        fault_with_work_at(FaultKind::HungDisk, 1).fails(check, "no Saga work succeeded during the HungDisk");
        fault_with_work_at(FaultKind::HungDisk, 39).fails(check, "no schedule fired");
    }

    #[test]
    fn nothing_has_to_succeed_without_the_store() {
        fault_with_work_at(FaultKind::PostgresRestart, 1).passes(check);
    }
}
