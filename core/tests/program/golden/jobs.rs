//! Bulk jobs.

use std::sync::Arc;

use hub_core::control::{Command, JobCommand, Machine, Refusal, Reply};
use hub_core::formats::Formats;
use hub_core::id::MessageId;
use hub_core::job::{
    Action, DeferredTargets, Job, JobCounts, JobCursor, JobId, JobItem, JobList, JobProgress, JobSpec,
    Selector,
};
use hub_core::message::Status;
use hub_core::port::{Entry, MemoryMachine as _};
use uuid::Uuid;

use super::{CLUSTER, at, golden, name, snapshot_bytes, submitted};

fn id(number: u128) -> MessageId {
    MessageId(Uuid::from_u128(CLUSTER + number))
}

fn spec() -> JobSpec {
    JobSpec {
        action: Action::Resend,
        selector: Selector {
            target: Some(name()),
            sender: Some("shop".parse().unwrap()),
            message_type: Some("a".into()),
            status: Some(Status::Cancelled),
            reason: Some("exhausted".into()),
            error_contains: Some("Zeit".into()),
            http_status: Some(503),
            after: Some(at(1)),
            before: Some(at(2)),
            ids: vec![id(1), id(2)].into(),
            ..Selector::default()
        },
        per_second: 300,
        by: "ops".into(),
        reason: Some("Wartung".into()),
        started_at: at(3),
    }
}

fn item(number: u128) -> JobItem {
    JobItem { id: id(number), at: at(4) }
}

fn cursor() -> JobCursor {
    JobCursor { list: JobList::Status(1), after: Some(id(3)) }
}

fn progress() -> JobProgress {
    JobProgress {
        job: JobId(1),
        sequence: 0,
        at: at(5),
        matched: Some(70_000),
        counts: JobCounts::default(),
        unfinished: Vec::new(),
        next: vec![item(1), item(2)],
        cursor: Some(cursor()),
        deferred: DeferredTargets::new(),
        waits_for: Some(name()),
    }
}

fn deferred() -> DeferredTargets {
    DeferredTargets::from([(name(), Some(cursor())), ("shop".parse().unwrap(), None)])
}

fn deferring() -> JobCommand {
    JobCommand::Progress(Box::new(JobProgress { deferred: deferred(), ..progress() }))
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let later = JobProgress {
        sequence: 300,
        matched: None,
        counts: JobCounts { done: 300, skipped: 200, failed: 1 },
        unfinished: vec![item(3)],
        cursor: None,
        waits_for: None,
        ..progress()
    };
    let plain = |action| JobSpec { action, selector: Selector::default(), reason: None, ..spec() };
    let begin = |order| JobCommand::Begin(Box::new(order));
    let erasure = Selector {
        target: Some(name()),
        correlation_id: Some("c".into()),
        with_copies: true,
        ..Selector::default()
    };
    let cause =
        Selector { error: Some("".into()), target_reason: Some("no handler".into()), ..Selector::default() };
    let commands = vec![
        ("job_begin", begin(spec())),
        ("job_begin_replay", begin(plain(Action::Replay))),
        ("job_begin_discard", begin(plain(Action::Discard))),
        ("job_begin_cancel", begin(plain(Action::Cancel))),
        ("job_begin_erase", begin(JobSpec { selector: erasure, ..plain(Action::Erase) })),
        (
            "job_begin_for_tenant",
            begin(JobSpec {
                selector: Selector { tenant: Some("äcme".into()), ..cause.clone() },
                ..plain(Action::Replay)
            }),
        ),
        (
            "job_begin_replay_in_order",
            begin(JobSpec {
                selector: Selector { skips_out_of_order: true, tenant: Some("a".into()), ..cause.clone() },
                ..plain(Action::Replay)
            }),
        ),
        ("job_begin_replay_by_cause", begin(JobSpec { selector: cause.clone(), ..plain(Action::Replay) })),
        ("job_begin_discard_by_cause", begin(JobSpec { selector: cause, ..plain(Action::Discard) })),
        ("job_turn", JobCommand::Progress(Box::new(progress()))),
        ("job_turn_later", JobCommand::Progress(Box::new(later))),
        ("job_turn_deferred", deferring()),
        ("job_stop", JobCommand::Stop { job: JobId(300), by: "ops".into(), at: at(6) }),
    ];
    commands.into_iter().map(|(name, command)| (name, Command::Job(command))).collect()
}

/// The job after its first report.
fn job() -> Job {
    Job {
        sequence: 1,
        matched: Some(70_000),
        page: vec![item(1), item(2)].into(),
        cursor: Some(cursor()),
        waits_for: Some(name()),
        ..Job::new(JobId(1), spec())
    }
}

pub(super) fn replies() -> Vec<(&'static str, Reply)> {
    let ended = Job { stopped_by: Some("ops".into()), ended_at: Some(at(7)), ..job() };
    vec![
        ("reply_job", Reply::Job(Arc::new(ended))),
        ("refused_no_job", Reply::Refused(Refusal::NoJob)),
        ("refused_too_many_jobs", Reply::Refused(Refusal::TooManyJobs)),
    ]
}

/// A cluster with these formats after the job's first report, and the reply to that.
fn reported(formats: Formats, report: JobCommand) -> (Machine, Vec<Reply>) {
    let mut machine = Machine::decode(golden("snapshot", snapshot_bytes)).unwrap();
    // The only node runs the first version.
    let commands = [
        Command::Remove { node: hub_core::id::NodeId(2) },
        Command::FinishUpgrade(formats),
        Command::Job(JobCommand::Begin(Box::new(spec()))),
        Command::Job(report),
    ];
    let mut replies = Vec::new();
    for (index, command) in (7..).zip(commands) {
        let commands = vec![submitted(u128::from(index), command)];
        replies = machine.apply(&Entry { index, term: 1, now: at(i64::try_from(index).unwrap()), commands });
    }
    (machine, replies)
}

fn snapshot() -> Vec<u8> {
    reported(Formats::V0_2, JobCommand::Progress(Box::new(progress()))).0.encode()
}

#[test]
fn snapshots_with_deferred_targets_are_read() {
    let bytes = golden("snapshot_jobs_deferred", || reported(Formats::V0_3, deferring()).0.encode());
    let machine = Machine::decode(bytes).unwrap();
    assert_eq!(**machine.state().jobs.get(JobId(1)).unwrap(), Job { deferred: deferred(), ..job() });
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
}

#[test]
fn no_target_is_deferred_before_the_upgrade_is_finished() {
    let (machine, replies) = reported(Formats::V0_2, deferring());
    assert!(matches!(replies[..], [Reply::Refused(Refusal::Invalid { .. })]), "{replies:?}");
    assert_eq!(machine.state().jobs.get(JobId(1)).unwrap().sequence, 0);
}

#[test]
fn snapshots_with_jobs_are_read() {
    let mut machine = Machine::decode(golden("snapshot_jobs", snapshot)).unwrap();
    assert_eq!(**machine.state().jobs.get(JobId(1)).unwrap(), job());
    assert_eq!(Machine::decode(machine.encode().into()).unwrap(), machine);
    // The request that began the job is remembered, too.
    let again = submitted(9, Command::Job(JobCommand::Begin(Box::new(spec()))));
    let entry = Entry { index: 11, term: 1, now: at(11), commands: vec![again] };
    assert_eq!(machine.apply(&entry), [Reply::Job(Arc::new(job()))]);
}
