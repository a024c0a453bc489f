//! A model checker for sagas. It runs the real state machine and the real instructions against a plain store
//! and plain participants, in every order and with every combination of a few faults. Planted mistakes show
//! that the properties can fail.

mod attempts;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use attempts::Response;
use hub_core::saga::Status;
use stateright::{Checker, HasDiscoveries, Model, Property};
use world::{Bug, Event, LONG_RETENTION, Row, World};

const ALL_DONE: &str = "every step of a completed saga is done";
const NONE_DONE: &str = "no step of a compensated saga is done";
const PIVOT_OR_UNDONE: &str = "no step is undone if the pivot is done";
const GOES_ON: &str = "a saga that is not stuck can go on without an operator";

struct SagaModel {
    faults: u8,
    bug: Bug,
}

impl Model for SagaModel {
    type State = World;
    type Action = Event;

    fn init_states(&self) -> Vec<World> {
        let shapes = [(2, None), (3, Some(1))];
        let worlds = |retention| {
            shapes.map(|(steps, pivot)| World::new(steps, pivot, retention, self.faults, self.bug))
        };
        [LONG_RETENTION, Duration::ZERO].into_iter().flat_map(worlds).collect()
    }

    fn actions(&self, world: &World, events: &mut Vec<Event>) {
        events.extend(world.events());
    }

    fn next_state(&self, world: &World, event: Event) -> Option<World> {
        world.after(event)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ALL_DONE, |_, world: &World| {
                world.saga.status() != Status::Completed || world.rows.iter().all(|row| *row == Row::Done)
            }),
            Property::always(NONE_DONE, |_, world: &World| {
                world.saga.status() != Status::Compensated || !world.rows.contains(&Row::Done)
            }),
            Property::always(PIVOT_OR_UNDONE, |_, world: &World| {
                world.rows.get(world.saga.definition.pivot()) != Some(&Row::Done)
                    || !world.rows.contains(&Row::Compensated)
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
        ]
    }
}

fn assert_violates(bug: Bug, faults: u8, property: &'static str) {
    let enough = HasDiscoveries::AnyOf(BTreeSet::from([property]));
    let checker = SagaModel { faults, bug }.checker().finish_when(enough).spawn_bfs().join();
    assert!(checker.discovery(property).is_some(), "{property:?} did not catch the planted mistake");
}

#[test]
fn a_saga_is_all_or_nothing_whatever_fails() {
    let faults = if std::env::var("HUB_LONG").is_ok_and(|long| long == "1") { 5 } else { 3 };
    // Breadth first, the long form would queue gigabytes of states.
    let checker = SagaModel { faults, bug: Bug::None }.checker().spawn_dfs().join();
    checker.assert_properties();
    let states = checker.unique_state_count();
    println!("{states} states with up to {faults} faults");
    assert!(states >= 20_000, "only {states} states: the model has become too small to prove anything");
}

#[test]
fn a_dead_action_that_is_not_discarded_is_caught() {
    assert_violates(Bug::KeepsDeadLetter, 3, NONE_DONE);
}

#[test]
fn trusting_a_message_that_was_stored_twice_is_caught() {
    assert_violates(Bug::IgnoresRetention, 3, NONE_DONE);
}

#[test]
fn a_participant_that_forgets_an_empty_compensation_is_caught() {
    assert_violates(Bug::NoBarrier, 2, NONE_DONE);
}

#[test]
fn a_restored_saga_that_just_goes_on_is_caught() {
    assert_violates(Bug::IgnoresRestore, 2, ALL_DONE);
}

#[test]
fn delivering_the_message_of_a_restored_saga_is_caught() {
    assert_violates(Bug::DeliversAfterRestore, 2, PIVOT_OR_UNDONE);
}

#[test]
fn taking_every_response_that_ends_the_retries_for_a_rejection_is_caught() {
    assert_violates(Bug::TrustsRetryRules, 1, PIVOT_OR_UNDONE);
}

#[test]
fn taking_a_fan_out_for_the_work_of_a_participant_is_caught() {
    assert_violates(Bug::TrustsFanOut, 1, ALL_DONE);
}
