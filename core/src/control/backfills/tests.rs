//! The life of a backfill in the control state.

use super::*;
use crate::access::AccessRule;
use crate::control::test_log::{apply_checked, upgraded};
use crate::control::{AccessCommand, Command, JobCommand, Machine, Reply, TopicCommand, jobs};
use crate::job::MAX_RUNNING;
use crate::registry::{DeliveryMode, Registration};

fn name(text: &str) -> ServiceName {
    text.parse().unwrap()
}

fn register(machine: &mut Machine, service: &str, mode: DeliveryMode) {
    let registration = Registration::new(name(service), mode, Registration::named(service).fresh_secret);
    apply_checked(machine, Command::Register(Box::new(registration)));
}

/// With the topic `orders` and the service `stock`.
fn cluster() -> Machine {
    let mut machine = upgraded();
    register(&mut machine, "orders", DeliveryMode::Topic);
    register(&mut machine, "stock", DeliveryMode::Pull);
    machine
}

fn subscribe_since(machine: &mut Machine, service: &str, since: i64, types: &[&str]) -> Reply {
    let message_types = types.iter().map(|pattern| (*pattern).into()).collect();
    let request = BackfillRequest {
        since: Timestamp::from_millis(since),
        per_second: 100,
        by: "ops".into(),
        reason: None,
        at: Timestamp::EPOCH,
    };
    let command = TopicCommand::SubscribeSince {
        topic: name("orders"),
        service: name(service),
        subscription: Arc::new(Subscription { message_types, ..Subscription::default() }),
        request: Box::new(request),
    };
    apply_checked(machine, Command::Topic(command))
}

fn end(machine: &mut Machine, job: u64, phase: BackfillPhase) {
    let command = TopicCommand::EndBackfillPhase {
        topic: name("orders"),
        service: name("stock"),
        job: JobId(job),
        phase,
    };
    assert_eq!(apply_checked(machine, Command::Topic(command)), Reply::Done);
}

fn stop(machine: &mut Machine, job: u64) {
    apply_checked(
        machine,
        Command::Job(JobCommand::Stop { job: JobId(job), by: "ops".into(), at: Timestamp::EPOCH }),
    );
}

fn job_and_phase(machine: &Machine) -> Option<(u64, BackfillPhase)> {
    let backfill = machine.state().backfill(&name("orders"), &name("stock"))?;
    Some((backfill.job.0, backfill.phase))
}

#[test]
fn a_new_subscription_holds_its_copies_until_its_job_has_ended() {
    let mut machine = cluster();
    assert_eq!(subscribe_since(&mut machine, "stock", 100, &[]), Reply::Changed(1));

    end(&mut machine, 1, BackfillPhase::Holding);
    assert_eq!(job_and_phase(&machine), Some((1, BackfillPhase::Holding)));

    stop(&mut machine, 1);
    end(&mut machine, 1, BackfillPhase::Holding);
    end(&mut machine, 1, BackfillPhase::Holding);
    assert_eq!(job_and_phase(&machine), Some((1, BackfillPhase::Closing)), "a repeat skips no phase");

    end(&mut machine, 1, BackfillPhase::Closing);
    assert_eq!(job_and_phase(&machine), Some((1, BackfillPhase::Done)));
}

#[test]
fn an_existing_subscription_holds_nothing() {
    let mut machine = cluster();
    let subscribe = TopicCommand::Subscribe {
        topic: name("orders"),
        service: name("stock"),
        subscription: Arc::default(),
    };
    apply_checked(&mut machine, Command::Topic(subscribe));

    assert_eq!(subscribe_since(&mut machine, "stock", 100, &[]), Reply::Changed(0));
    assert_eq!(job_and_phase(&machine), Some((1, BackfillPhase::Done)));
}

#[test]
fn a_repeat_starts_nothing_even_after_a_stop() {
    let mut machine = cluster();
    subscribe_since(&mut machine, "stock", 100, &[]);
    subscribe_since(&mut machine, "stock", 100, &[]);
    stop(&mut machine, 1);
    subscribe_since(&mut machine, "stock", 200, &[]);

    assert_eq!(machine.state().jobs.all().len(), 1);
}

#[test]
fn a_repeat_starts_a_job_after_a_rule_has_denied_the_subscriber() {
    let mut machine = cluster();
    subscribe_since(&mut machine, "stock", 100, &[]);

    let rule = Arc::new(AccessRule { subscribers: Some(Vec::new()), ..AccessRule::default() });
    apply_checked(&mut machine, Command::Access(AccessCommand::PutRule { name: name("orders"), rule }));
    apply_checked(&mut machine, Command::Access(AccessCommand::DeleteRule { name: name("orders") }));
    subscribe_since(&mut machine, "stock", 200, &[]);

    assert!(machine.state().jobs.is_running(JobId(2)));
}

#[test]
fn a_repeat_starts_a_job_only_after_a_registration_with_other_types() {
    let mut machine = cluster();
    subscribe_since(&mut machine, "stock", 100, &[]);
    let mut registration =
        Registration::new(name("stock"), DeliveryMode::Pull, Registration::named("stock").fresh_secret);

    for (types, jobs) in [(vec![], 1), (vec!["order.placed".into()], 2)] {
        registration.message_types = types;
        apply_checked(&mut machine, Command::Register(Box::new(registration.clone())));
        subscribe_since(&mut machine, "stock", 100, &[]);

        assert_eq!(machine.state().jobs.all().len(), jobs);
    }
}

#[test]
fn a_restore_does_not_stop_a_backfill() {
    let mut machine = cluster();
    subscribe_since(&mut machine, "stock", 100, &[]);
    let mut state = machine.state().clone();

    jobs::mark_restored(&mut state);

    assert!(state.jobs.is_running(JobId(1)) && state.holds_copies(&name("orders"), &name("stock")));
}

#[test]
fn an_earlier_time_or_other_filters_replace_the_job_and_keep_the_copies_held() {
    let mut machine = cluster();
    subscribe_since(&mut machine, "stock", 100, &[]);
    subscribe_since(&mut machine, "stock", 50, &[]);
    subscribe_since(&mut machine, "stock", 200, &["order.*"]);

    assert_eq!(machine.state().jobs.running().map(|job| job.id.0).collect::<Vec<_>>(), [3]);
    end(&mut machine, 1, BackfillPhase::Holding);
    assert_eq!(job_and_phase(&machine), Some((3, BackfillPhase::Holding)));
}

#[test]
fn the_end_of_a_subscription_stops_its_job_and_still_releases_its_copies() {
    for command in [
        Command::Topic(TopicCommand::Unsubscribe { topic: name("orders"), service: name("stock") }),
        Command::Topic(TopicCommand::Delete { topic: name("orders") }),
        Command::Deregister { service: name("stock"), force: true },
    ] {
        let mut machine = cluster();
        subscribe_since(&mut machine, "stock", 100, &[]);

        apply_checked(&mut machine, command);
        assert!(!machine.state().jobs.is_running(JobId(1)));
        assert_eq!(job_and_phase(&machine), Some((1, BackfillPhase::Holding)));

        end(&mut machine, 1, BackfillPhase::Holding);
        end(&mut machine, 1, BackfillPhase::Closing);
        assert!(machine.state().backfills.is_empty());
    }
}

#[test]
fn a_subscription_whose_job_is_refused_does_not_begin() {
    let mut machine = cluster();
    for number in 0..MAX_RUNNING {
        let service = format!("other-{number}");
        register(&mut machine, &service, DeliveryMode::Pull);
        subscribe_since(&mut machine, &service, 100, &[]);
    }

    assert_eq!(subscribe_since(&mut machine, "stock", 100, &[]), Reply::Refused(Refusal::TooManyJobs));
    assert_eq!(machine.state().subscription(&name("orders"), &name("stock")), None);
}
