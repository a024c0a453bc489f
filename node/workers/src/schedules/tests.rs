//! The driver against the real store, in a cluster whose time is a day ahead of the date.

use hub_core::backlog::BacklogLimits;
use hub_core::control::ScheduleChange;
use hub_core::limit::{Rate, Rates};
use hub_core::message::Template;
use hub_core::port::MessageStore;
use hub_core::schedule::{CatchUp, Definition, Timing};
use hub_core::time::Timestamp;
use hub_storage::memory::LocalCache;
use hub_storage::sqlite;
use hub_storage::suite::Fault;

use super::*;
use crate::testing::driver_harness::{DriverHarness, eventually};

const HOUR: Duration = Duration::from_secs(3_600);

/// One schedule. The date begins at 2027-01-14T08:00:00Z.
struct Fixture(DriverHarness);

fn hourly() -> Definition {
    Definition {
        timing: Timing::Every { seconds: 3_600 },
        message: Template::new("shop".parse().unwrap(), "reports".parse().unwrap(), "report", "1"),
        is_publication: false,
        overlap: Overlap::Allow,
        catch_up: CatchUp::Last,
        label: None,
    }
}

impl Fixture {
    async fn start(backlog: BacklogLimits) -> Self {
        Self::with_rates(backlog, Rates::default()).await
    }

    async fn with_rates(backlog: BacklogLimits, rates: Rates) -> Self {
        let mut harness = DriverHarness::new(backlog).await;
        let cache = LocalCache::new(harness.ports.clock.clone(), Arc::new(|| 1));
        let limiter = RunLimiter::new(Arc::new(cache), rates.into());
        harness.spawn(
            ScheduleDriver::new(harness.ports.clone(), limiter, &prometheus::Registry::new()).unwrap(),
        );
        Self(harness)
    }

    fn date(&self) -> Timestamp {
        self.0.ports.clock.moment().date
    }

    fn change(&self, change: ScheduleChange) {
        let name = "report".parse().unwrap();
        self.0.control.apply(Command::Schedule(ScheduleCommand::Change {
            name,
            only_sender: None,
            date: self.date(),
            change,
        }));
    }

    fn put(&self, definition: Definition) {
        self.change(ScheduleChange::Put { definition: Arc::new(definition), enabled: None });
    }

    /// Moves the clock, and waits until a new leader has done what is due.
    async fn pass(&self, time: Duration) {
        self.0.embedded.clock.advance(time);
        self.0.elect();
        let is_idle = |schedule: &Arc<Schedule>| {
            schedule.definition.timing.timetable().unwrap().runs_after(schedule.cursor).next()
                > Some(self.date())
        };
        eventually(async || {
            Some(self.0.state())
                .filter(|state| state.firings.is_empty() && state.schedules.values().all(is_idle))
        })
        .await;
    }

    async fn runs(&self) -> Vec<String> {
        self.0
            .messages()
            .await
            .iter()
            .map(|record| record.message.schedule().unwrap().scheduled_at.clone())
            .collect()
    }
}

#[tokio::test]
async fn a_nightly_job_runs_once_in_each_night_in_which_the_clocks_change() {
    for (zone, expression, expected) in [
        ("Europe/Berlin", "30 2 * * *", "2027-03-28T03:00:00+02:00"),
        ("Europe/Berlin", "30 2 * * *", "2027-10-31T02:30:00+02:00"),
        ("America/New_York", "30 2 * * *", "2027-03-14T03:00:00-04:00"),
        ("America/New_York", "30 1 * * *", "2027-11-07T01:30:00-04:00"),
        ("Australia/Sydney", "30 2 * * *", "2027-10-03T03:00:00+11:00"),
        ("Australia/Sydney", "30 2 * * *", "2027-04-04T02:30:00+11:00"),
    ] {
        let fixture = Fixture::start(BacklogLimits::NONE).await;
        fixture.pass(expected.parse::<Timestamp>().unwrap().since(fixture.date()) - 3 * HOUR).await;
        fixture.put(Definition {
            timing: Timing::Cron { expression: expression.into(), time_zone: zone.into() },
            catch_up: CatchUp::None,
            ..hourly()
        });
        for _ in 0..24 {
            fixture.pass(HOUR / 4).await;
        }
        assert_eq!(fixture.runs().await, [expected], "{zone}");
    }
}

#[tokio::test]
async fn after_an_outage_the_newest_missed_run_is_sent_or_none() {
    for (catch_up, expected) in [(CatchUp::Last, &["2027-01-14T13:00:00+00:00"][..]), (CatchUp::None, &[])] {
        let fixture = Fixture::start(BacklogLimits::NONE).await;
        fixture.put(Definition { catch_up, ..hourly() });
        fixture.pass(5 * HOUR + HOUR / 2).await;
        assert_eq!(fixture.runs().await, expected);
    }
}

#[tokio::test]
async fn a_run_is_skipped_only_while_the_last_message_is_open() {
    let fixture = Fixture::start(BacklogLimits::NONE).await;
    fixture.put(Definition { overlap: Overlap::Skip, ..hourly() });
    fixture.pass(HOUR).await;
    fixture.pass(HOUR).await;
    let first = fixture.0.messages().await[0].message.id;
    fixture.0.embedded.store.cancel(first, fixture.0.embedded.deadline()).await.unwrap();
    fixture.pass(HOUR).await;
    assert_eq!(fixture.runs().await, ["2027-01-14T09:00:00+00:00", "2027-01-14T11:00:00+00:00"]);
}

#[tokio::test]
async fn an_open_run_counts_after_a_manual_run_has_ended_and_after_the_schedule_is_made_anew() {
    let fixture = Fixture::start(BacklogLimits::NONE).await;
    let skipping = || Definition { overlap: Overlap::Skip, ..hourly() };
    fixture.put(skipping());
    fixture.pass(HOUR + HOUR / 2).await;
    fixture.pass(HOUR / 4).await;
    fixture.change(ScheduleChange::Run);
    fixture.pass(Duration::ZERO).await;
    let manual = fixture.0.messages().await[1].message.id;
    fixture.0.embedded.store.cancel(manual, fixture.0.embedded.deadline()).await.unwrap();

    fixture.pass(HOUR).await;
    fixture.change(ScheduleChange::Delete);
    fixture.put(skipping());
    fixture.pass(HOUR).await;

    assert_eq!(fixture.runs().await, ["2027-01-14T09:00:00+00:00", "2027-01-14T09:45:00+00:00"]);
}

#[tokio::test]
async fn a_missed_run_does_not_take_the_place_of_one_that_is_on_time() {
    let both = ["2027-01-14T14:00:00+00:00", "2027-01-14T15:00:00+00:00"];
    for (overlap, expected) in [(Overlap::Allow, &both[..]), (Overlap::Skip, &both[1..])] {
        let fixture = Fixture::start(BacklogLimits::NONE).await;
        fixture.put(Definition { overlap, ..hourly() });
        fixture.pass(7 * HOUR + Duration::from_secs(20)).await;

        let mut runs = fixture.runs().await;
        runs.sort();
        assert_eq!(runs, expected);
    }
}

#[tokio::test]
async fn the_ttl_of_a_late_run_counts_from_when_it_was_due() {
    for (late_s, left_s) in [(0, Some(600)), (420, Some(180)), (600, None)] {
        let fixture = Fixture::start(BacklogLimits::NONE).await;
        fixture.put(Definition { message: Template { ttl_s: Some(600), ..hourly().message }, ..hourly() });
        fixture.pass(HOUR + Duration::from_secs(late_s)).await;

        let now = fixture.0.ports.clock.now();
        let run = fixture.0.messages().await.pop();
        assert_eq!(run.map(|run| run.message.expires_at.unwrap().since(now).as_secs()), left_s);
    }
}

#[tokio::test]
async fn a_new_leader_sends_a_recorded_firing_once_even_if_its_schedule_is_deleted() {
    let fixture = Fixture::start(BacklogLimits::NONE).await;
    let log = &fixture.0.embedded.log;
    let mut faults = [Fault::Crash, Fault::ReplyLost].into_iter();
    log.set_faults(move |command| {
        matches!(command, sqlite::Command::Insert(_)).then(|| faults.next()).flatten()
    });
    fixture.put(hourly());
    fixture.change(ScheduleChange::Run);
    log.crashed.notified().await;
    let recorded = *fixture.0.state().firings.keys().next().unwrap();
    fixture.change(ScheduleChange::Delete);
    fixture.pass(HOUR).await;
    assert_eq!(
        fixture.0.messages().await.iter().map(|record| record.message.id).collect::<Vec<_>>(),
        [recorded]
    );
}

#[tokio::test]
async fn a_run_that_finds_the_backlog_full_becomes_a_dead_letter() {
    let fixture = Fixture::start(BacklogLimits { count: 0, ..BacklogLimits::NONE }).await;
    fixture.put(hourly());
    fixture.pass(HOUR).await;
    assert_eq!(fixture.0.messages().await[0].dead_reason.as_deref(), Some("backlog_full"));
}

#[tokio::test]
async fn runs_wait_for_the_rate_limit_of_their_sender() {
    let rates = Rates { caller: Rate::per_second(1, 1), target: None };
    let fixture = Fixture::with_rates(BacklogLimits::NONE, rates).await;
    fixture.put(Definition { timing: Timing::Every { seconds: 1 }, ..hourly() });
    let started = fixture.0.ports.clock.instant();

    fixture.pass(Duration::from_secs(3)).await;

    assert_eq!(fixture.runs().await.len(), 3);
    assert!(fixture.0.ports.clock.instant() >= started + Duration::from_secs(2));
}

#[tokio::test]
async fn the_run_of_a_schedule_for_a_topic_is_marked_as_a_publication() {
    for is_publication in [true, false] {
        let fixture = Fixture::start(BacklogLimits::NONE).await;
        fixture.put(Definition { is_publication, ..hourly() });

        fixture.pass(HOUR).await;

        assert_eq!(fixture.0.messages().await[0].message.topic_as_of().is_some(), is_publication);
    }
}
