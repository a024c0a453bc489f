//! A run proves nothing about what did not happen in it. So every kind of work, outcome, operation and fault
//! must have taken place.

use std::collections::BTreeSet;

use super::index::Index;
use super::tenant_limit;
use crate::history::{
    AbortOutcome, Answer, Event, MaintenanceTask, SignalContent, SignalOutcome, TENANT_LIMIT, WaitState,
    Withdrawal, Work,
};

type Sign = fn(&Event) -> bool;

const OUTCOMES: [(&str, Sign); 30] = [
    ("a withdrawal", |event| matches!(event, Event::Withdrawn { outcome: Withdrawal::Certain, .. })),
    ("a retry", |event| matches!(event, Event::Arrived { attempt, .. } if attempt.number > 1)),
    ("a second lease", |event| matches!(event, Event::Leased { attempt, .. } if attempt.number > 1)),
    ("an expired lease", |event| matches!(event, Event::LeaseExpired { .. })),
    ("an extension", |event| matches!(event, Event::Leased { extended: true, .. })),
    ("a snooze", |event| matches!(event, Event::Answered { answer: Answer::Snoozed, .. })),
    ("a confirmed snooze", |event| matches!(event, Event::Snoozed { .. })),
    ("a reply", |event| matches!(event, Event::Replied { .. })),
    ("a commit", |event| matches!(event, Event::Decided { committed: true, .. })),
    ("a rollback", |event| matches!(event, Event::Decided { committed: false, .. })),
    ("a completed saga", |event| matches!(event, Event::SagaEnded { completed: true, .. })),
    ("a compensated saga", |event| matches!(event, Event::SagaEnded { completed: false, .. })),
    ("an early signal", |event| shows(event, |wait| has_value(wait) && !wait.began)),
    ("a signal during its wait", |event| shows(event, |wait| has_value(wait) && wait.began)),
    ("a rejection by a signal", |event| {
        shows(event, |wait| matches!(wait.signal, Some(SignalContent::Reject(_))))
    }),
    ("the timeout of a wait", |event| shows(event, |wait| wait.timed_out)),
    ("a late signal", |event| matches!(event, Event::SignalAnswered { outcome: SignalOutcome::Late, .. })),
    ("a second signal", |event| {
        matches!(event, Event::SignalAnswered { outcome: SignalOutcome::Second, .. })
    }),
    ("an abort", |event| matches!(event, Event::AbortAnswered { outcome: AbortOutcome::Aborted, .. })),
    ("a start with a held key", |event| matches!(event, Event::KeyHeld { .. })),
    ("a schedule", |event| matches!(event, Event::Scheduled { first, last } if first < last)),
    ("a pause", |event| matches!(event, Event::Did(MaintenanceTask::Pause))),
    ("a replay", |event| matches!(event, Event::Did(MaintenanceTask::Replay))),
    ("a backup", |event| matches!(event, Event::Did(MaintenanceTask::Backup))),
    ("a check-back", |event| matches!(event, Event::Did(MaintenanceTask::CheckBack))),
    ("retention", |event| matches!(event, Event::Did(MaintenanceTask::Retention))),
    ("a bulk job", |event| matches!(event, Event::Did(MaintenanceTask::BulkCancel))),
    ("the pause of a tenant", |event| matches!(event, Event::Did(MaintenanceTask::TenantPause))),
    ("a repeated registration", |event| matches!(event, Event::Did(MaintenanceTask::Registration))),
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

    if !has_repeated_signal(index) {
        missing.push("a repeated signal".to_owned());
    }
    if !has_reused_key(index) {
        missing.push("a second saga of a key".to_owned());
    }

    if tenant_limit::peak(index).len() < TENANT_LIMIT {
        missing.push("a tenant at its limit".to_owned());
    }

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

fn shows(event: &Event, sign: fn(&WaitState) -> bool) -> bool {
    matches!(event, Event::WaitsShown { waits, .. } if waits.iter().any(sign))
}

fn has_value(wait: &WaitState) -> bool {
    matches!(wait.signal, Some(SignalContent::Value(_)))
}

/// Whether a step has answered two signals with 200.
fn has_repeated_signal(index: &Index<'_>) -> bool {
    let mut steps = BTreeSet::new();
    let answers = index.waiting_sagas().flat_map(|(_, trace)| &trace.answers);
    let mut taken = answers.filter(|(_, outcome)| *outcome == SignalOutcome::Taken);
    taken.any(|(signal, _)| !steps.insert((&signal.saga, &signal.step)))
}

fn has_reused_key(index: &Index<'_>) -> bool {
    let mut keys = BTreeSet::new();
    let mut ended = index.waiting_sagas().filter(|(_, trace)| trace.ended.is_some());
    ended.any(|(saga, _)| !keys.insert(&saga.saga_key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, message};
    use crate::history::FaultKind;

    #[test]
    fn an_empty_run_does_not_pass() {
        for what in ["Plain work", "a commit", "a backup", "a tenant at its limit", "a fault"] {
            Script::default().fails(check, what);
        }
    }

    #[test]
    fn a_waiting_saga_that_gets_no_signal_shows_none_of_the_cases() {
        let script = Script::default().start_checkout("a", "order").end_saga("a", false);
        for what in [
            "an early signal",
            "a signal during its wait",
            "a rejection by a signal",
            "the timeout of a wait",
            "a late signal",
            "a second signal",
            "a repeated signal",
            "an abort",
            "a start with a held key",
            "a second saga of a key",
        ] {
            script.fails(check, what);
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
