//! A run proves nothing about what did not happen in it. So every kind of work, outcome, operation and fault
//! must have taken place.

use super::index::Index;
use crate::history::{Event, MaintenanceTask, Withdrawal, Work};

type Sign = fn(&Event) -> bool;

const OUTCOMES: [(&str, Sign); 16] = [
    ("a withdrawal", |event| matches!(event, Event::Withdrawn { outcome: Withdrawal::Certain, .. })),
    ("a retry", |event| matches!(event, Event::Arrived { attempt, .. } if attempt.number > 1)),
    ("a second lease", |event| matches!(event, Event::Leased { attempt, .. } if attempt.number > 1)),
    ("an extension", |event| matches!(event, Event::Leased { extended: true, .. })),
    ("a reply", |event| matches!(event, Event::Replied { .. })),
    ("a commit", |event| matches!(event, Event::Decided { committed: true, .. })),
    ("a rollback", |event| matches!(event, Event::Decided { committed: false, .. })),
    ("a completed saga", |event| matches!(event, Event::SagaEnded { completed: true, .. })),
    ("a compensated saga", |event| matches!(event, Event::SagaEnded { completed: false, .. })),
    ("a schedule", |event| matches!(event, Event::Scheduled { first, last } if first < last)),
    ("a pause", |event| matches!(event, Event::Did(MaintenanceTask::Pause))),
    ("a replay", |event| matches!(event, Event::Did(MaintenanceTask::Replay))),
    ("a backup", |event| matches!(event, Event::Did(MaintenanceTask::Backup))),
    ("a check-back", |event| matches!(event, Event::Did(MaintenanceTask::CheckBack))),
    ("retention", |event| matches!(event, Event::Did(MaintenanceTask::Retention))),
    ("a fault", |event| matches!(event, Event::FaultBegan { .. })),
];

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut missing = Vec::new();

    for work in Work::ONGOING.into_iter().chain([Work::Backlog]) {
        if !index.messages().any(|(_, message, trace)| message.work == work && !trace.arrivals.is_empty()) {
            missing.push(format!("{work:?} work"));
        }
    }

    let unseen = OUTCOMES.iter().filter(|(_, sign)| !index.events().any(|(_, event)| sign(event)));
    missing.extend(unseen.map(|(outcome, _)| (*outcome).to_owned()));

    let mut planned = Vec::new();
    for (_, event) in index.events() {
        match event {
            Event::Began { faults, .. } => planned.clone_from(faults),
            Event::FaultBegan { kind, .. } => planned.retain(|planned| planned != kind),
            _ => {}
        }
    }
    missing.extend(planned.iter().map(|kind| format!("the fault {kind:?}")));

    missing.iter().map(|what| format!("{what} did not take place")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, message};
    use crate::history::FaultKind;

    #[test]
    fn an_empty_run_does_not_pass() {
        for what in ["Plain work", "a commit", "a backup", "a fault"] {
            Script::default().fails(check, what);
        }
    }

    #[test]
    fn work_and_faults_count_only_once_they_have_had_an_effect() {
        let faults = vec![FaultKind::Kill, FaultKind::Freeze];
        let script = Script::default()
            .then(Event::Began { seed: 1, nodes: 3, faults, long: false })
            .then(Event::FaultBegan { kind: FaultKind::Kill, since: 0, evidence: String::new() })
            .accept(message("a", Work::Plain))
            .accept(message("b", Work::Batch))
            .arrive("b");

        script.fails(check, "Freeze");
        script.fails(check, "Plain work");
        script.passes(|index| {
            check(index).into_iter().filter(|what| what.contains("Kill") || what.contains("Batch")).collect()
        });
    }
}
