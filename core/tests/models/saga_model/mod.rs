//! A model checker for sagas. It runs the real state machine and the real instructions against a plain store
//! and plain participants, in every order and with every combination of a few faults. Planted mistakes show
//! that the properties can fail.

mod attempts;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use attempts::Response;
use hub_core::saga::{Cause, Saga, Status};
use stateright::{Checker, HasDiscoveries, Model, Property};
use world::{Bug, Event, LONG_RETENTION, Row, World};

const ALL_DONE: &str = "every step of a completed saga is done";
const NONE_DONE: &str = "no step of a compensated saga is done";
const PIVOT_OR_UNDONE: &str = "no step is undone if the pivot is done";
const GOES_ON: &str = "a saga that is not stuck can go on without an operator";
const NEEDS_SIGNAL: &str = "no saga gets past a wait without a signal that lets it go on";
const SIGNAL_WINS: &str = "no wait times out whose signal was accepted";
const CAUSE_IS_CERTAIN: &str = "no saga has a cause if its pivot is done";

/// See [`World::new`].
const WITHOUT_WAITS: &[&str] = &["cc", "cp-"];
const WITH_WAITS: &[&str] = &["wp", "aw", "wap"];

struct SagaModel {
    shapes: &'static [&'static str],
    faults: u8,
    /// Leaving out some kinds of faults makes room for more of the others.
    is_possible: fn(&Event) -> bool,
    bug: Bug,
}

impl SagaModel {
    fn new(shapes: &'static [&'static str], faults: u8, bug: Bug) -> Self {
        Self { shapes, faults, is_possible: |_| true, bug }
    }

    /// Waits that time out, and are aborted, restored and retried.
    fn of_restores(bug: Bug) -> Self {
        let is_possible = |event: &Event| {
            !event.is_fault()
                || matches!(
                    event,
                    Event::Tick | Event::Abort | Event::RequestAbort | Event::Backup | Event::Retry
                )
        };
        Self { is_possible, ..Self::new(&["wp"], 3, bug) }
    }

    fn assert_violates(self, property: &'static str) {
        let enough = HasDiscoveries::AnyOf(BTreeSet::from([property]));
        let checker = self.checker().finish_when(enough).spawn_bfs().join();
        assert!(checker.discovery(property).is_some(), "{property:?} did not catch the planted mistake");
    }
}

impl Model for SagaModel {
    type State = World;
    type Action = Event;

    fn init_states(&self) -> Vec<World> {
        let worlds = |retention| {
            self.shapes.iter().map(move |shape| World::new(shape, retention, self.faults, self.bug))
        };
        [LONG_RETENTION, Duration::ZERO].into_iter().flat_map(worlds).collect()
    }

    fn actions(&self, world: &World, events: &mut Vec<Event>) {
        events.extend(world.events().into_iter().filter(self.is_possible));
    }

    fn next_state(&self, world: &World, event: Event) -> Option<World> {
        world.after(event)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ALL_DONE, |_, world: &World| {
                world.saga.status() != Status::Completed
                    || (0..world.rows.len()).all(|step| world.has_acted(step))
            }),
            Property::always(NONE_DONE, |_, world: &World| {
                world.saga.status() != Status::Compensated || !world.rows.contains(&Row::Done)
            }),
            Property::always(PIVOT_OR_UNDONE, |_, world: &World| {
                !world.has_done_pivot() || !world.rows.contains(&Row::Compensated)
            }),
            Property::always(CAUSE_IS_CERTAIN, |_, world: &World| {
                world.saga.cause.is_none() || !world.has_done_pivot()
            }),
            Property::sometimes("an abort withdraws the pivot", |_, world: &World| {
                let saga = &world.saga;
                saga.cause == Some(Cause::Aborted)
                    && !saga.was_restored
                    && saga.moves().any(|one| one.step == saga.definition.pivot())
            }),
            Property::always(GOES_ON, |_, world: &World| {
                !world.saga.is_active()
                    || world
                        .events()
                        .into_iter()
                        .any(|event| event.is_progress() && world.after(event).is_some())
            }),
            Property::sometimes("it completes after a restore", |_, world: &World| {
                world.saga.status() == Status::Completed && world.saga.was_restored
            }),
            Property::sometimes("a pivot that was never sent needs no operator", |_, world: &World| {
                world.has_undone_pivot_after(None)
            }),
            Property::sometimes("a pivot whose 422 was retried needs no operator", |_, world: &World| {
                world.has_undone_pivot_after(Some(Response::RetriedRejection))
            }),
            Property::sometimes("an operator resolves it", |_, world: &World| {
                world.saga.current.resolution.is_some()
            }),
            Property::sometimes("a call is under way after it has compensated", |_, world: &World| {
                world.saga.status() == Status::Compensated && !world.late_calls.is_empty()
            }),
        ];

        if self.shapes.iter().any(|shape| shape.contains('w')) {
            properties.extend(wait_properties());
        }
        properties
    }
}

fn wait_properties() -> Vec<Property<SagaModel>> {
    vec![
        Property::always(NEEDS_SIGNAL, |_, world: &World| {
            let is_past = |step: usize| {
                world.saga.status() == Status::Completed || world.rows[step + 1..].contains(&Row::Done)
            };
            world.waits.iter().all(|(step, rejects)| *rejects == Some(false) || !is_past(*step))
        }),
        // A restore can lose a signal.
        Property::always(SIGNAL_WINS, |_, world: &World| {
            world.saga.was_restored || timed_out_steps(&world.saga).all(|step| world.waits[&step].is_none())
        }),
        Property::sometimes("a wait times out", |_, world: &World| {
            world.saga.status() == Status::Compensated && timed_out_steps(&world.saga).next().is_some()
        }),
        Property::sometimes("a signal comes before its action has ended", |_, world: &World| {
            world.saga.status() == Status::Completed && world.saga.moves().all(|one| one.wait.is_none())
        }),
        Property::sometimes("a signal wins against a timeout that is due", |_, world: &World| {
            world.saga.status() == Status::Completed && world.saga.waited >= Duration::from_secs(60)
        }),
    ]
}

fn timed_out_steps(saga: &Saga) -> impl Iterator<Item = usize> {
    saga.moves().filter(|one| one.wait.is_some_and(|wait| wait.has_timed_out)).map(|one| one.step)
}

fn assert_holds(shapes: &'static [&'static str], short: u8, long: u8) {
    let faults = if std::env::var("HUB_LONG").is_ok_and(|long| long == "1") { long } else { short };
    // Breadth first, the long form would queue gigabytes of states.
    let checker = SagaModel::new(shapes, faults, Bug::None).checker().spawn_dfs().join();
    checker.assert_properties();
    let states = checker.unique_state_count();
    println!("{states} states with up to {faults} faults");
    assert!(states >= 20_000, "only {states} states: the model has become too small to prove anything");
}

#[test]
fn a_saga_is_all_or_nothing_whatever_fails() {
    assert_holds(WITHOUT_WAITS, 3, 5);
}

#[test]
fn a_saga_that_waits_is_all_or_nothing_whenever_its_signals_come() {
    assert_holds(WITH_WAITS, 2, 4);
}

#[test]
fn a_restored_wait_never_compensates_a_saga_that_has_passed_its_pivot() {
    let checker = SagaModel::of_restores(Bug::None).checker().spawn_dfs().join();

    for property in [ALL_DONE, NONE_DONE, PIVOT_OR_UNDONE, CAUSE_IS_CERTAIN, GOES_ON, NEEDS_SIGNAL] {
        checker.assert_no_discovery(property);
    }
}

#[test]
fn a_step_that_does_not_wait_for_its_signal_is_caught() {
    SagaModel::new(&["wp"], 0, Bug::SkipsWaits).assert_violates(NEEDS_SIGNAL);
}

#[test]
fn forgetting_an_early_signal_is_caught() {
    SagaModel::new(&["wp"], 1, Bug::ForgetsEarlySignals).assert_violates(SIGNAL_WINS);
}

#[test]
fn an_abort_at_the_pivot_that_sets_its_cause_at_once_is_caught() {
    SagaModel::new(&["cp-"], 1, Bug::AbortsAtPivot).assert_violates(CAUSE_IS_CERTAIN);
}

#[test]
fn compensating_after_a_wait_whose_signal_a_restore_has_lost_is_caught() {
    SagaModel::of_restores(Bug::CompensatesRestoredWait).assert_violates(PIVOT_OR_UNDONE);
}

#[test]
fn a_dead_action_that_is_not_discarded_is_caught() {
    SagaModel::new(WITHOUT_WAITS, 3, Bug::KeepsDeadLetter).assert_violates(NONE_DONE);
}

#[test]
fn trusting_a_message_that_was_stored_twice_is_caught() {
    SagaModel::new(WITHOUT_WAITS, 3, Bug::IgnoresRetention).assert_violates(NONE_DONE);
}

#[test]
fn a_participant_that_forgets_an_empty_compensation_is_caught() {
    SagaModel::new(WITHOUT_WAITS, 2, Bug::NoBarrier).assert_violates(NONE_DONE);
}

#[test]
fn a_restored_saga_that_just_goes_on_is_caught() {
    SagaModel::new(WITHOUT_WAITS, 2, Bug::IgnoresRestore).assert_violates(ALL_DONE);
}

#[test]
fn delivering_the_message_of_a_restored_saga_is_caught() {
    SagaModel::new(WITHOUT_WAITS, 2, Bug::DeliversAfterRestore).assert_violates(PIVOT_OR_UNDONE);
}

#[test]
fn taking_every_response_that_ends_the_retries_for_a_rejection_is_caught() {
    SagaModel::new(WITHOUT_WAITS, 1, Bug::TrustsRetryRules).assert_violates(PIVOT_OR_UNDONE);
}

#[test]
fn taking_a_fan_out_for_the_work_of_a_participant_is_caught() {
    SagaModel::new(WITHOUT_WAITS, 1, Bug::TrustsFanOut).assert_violates(ALL_DONE);
}
