//! A model checker for transactions. On the real record and the real table of answers, it tries every order
//! in which calls can be late, repeated, lost or overtaken, leaders can change, participants can die, and the
//! owner can change its mind. The properties of transactions must hold in all of them.
//!
//! To show that the properties can fail, each has to catch a mistake that is planted in the leader, in a
//! participant or in the record.

mod participant;
mod world;

use std::collections::BTreeSet;

use hub_core::transaction::{BranchEnd, BranchState, Outcome, Status};
use participant::Intent;
use stateright::{Checker, HasDiscoveries, Model, Property};
use world::{Bug, Step, World};

const ATOMIC: &str = "no branch is committed while another is aborted";
const ALL_AGREED: &str = "it commits only after all participants voted yes";
const FROM_THE_LOG: &str = "no branch commits before the decision is committed";
const ONE_DECISION: &str = "a decision never changes";
const NONE_HANGS: &str = "no branch stays prepared after the end";
const FOLLOWED: &str = "branches follow the decision";
const HAS_A_CAUSE: &str = "an election aborts nothing";
const SOUND: &str = "the record is sound, and never goes back";

/// A transaction whose participants have these intentions.
struct TransactionModel {
    casts: Vec<Vec<Intent>>,
    last_term: u8,
    repeats: u8,
    mistake: Bug,
}

impl Model for TransactionModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        self.casts.iter().map(|minds| World::new(minds, self.repeats)).collect()
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        world.steps(self.mistake, self.last_term, steps);
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = before.clone();
        world.take(step, self.mistake);
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::always(ATOMIC, |_, world: &World| {
                !(any(world, BranchState::Committed) && any(world, BranchState::Aborted))
            }),
            Property::always(ALL_AGREED, |_, world: &World| {
                let agreed = |one: &participant::Participant| {
                    one.intent == Intent::Reads
                        || one.is(BranchState::Prepared)
                        || one.is(BranchState::Committed)
                };
                outcome(world) != Some(Outcome::Committed) || world.participants.iter().all(agreed)
            }),
            Property::always(FROM_THE_LOG, |_, world: &World| {
                !any(world, BranchState::Committed) || outcome(world) == Some(Outcome::Committed)
            }),
            Property::always(ONE_DECISION, |_, world: &World| {
                world.first.as_ref() == world.record.decision()
            }),
            Property::always(NONE_HANGS, |_, world: &World| {
                let over = world.record.status().is_final() && world.sent.is_empty();
                !over || !any(world, BranchState::Prepared)
            }),
            Property::always(FOLLOWED, |_, world: &World| {
                world
                    .record
                    .branches
                    .iter()
                    .all(|branch| matches!(branch.end, BranchEnd::Open | BranchEnd::Done))
            }),
            Property::always(HAS_A_CAUSE, |_, world: &World| world.has_cause()),
            Property::always(SOUND, |_, world: &World| world.broken.is_none()),
        ];
        all.extend(ends());
        if self.last_term > 1 {
            all.extend(elections());
        }
        all
    }
}

/// Outcomes that must be reached: otherwise, the model proves nothing.
fn ends() -> [Property<TransactionModel>; 2] {
    [
        Property::sometimes("it commits", |_, world: &World| world.record.status() == Status::Committed),
        Property::sometimes("it rolls back", |_, world: &World| world.record.status() == Status::Aborted),
    ]
}

/// Further outcomes that must be reached if leaders change.
fn elections() -> [Property<TransactionModel>; 2] {
    [
        Property::sometimes("it commits although its leader died during the votes", |_, world: &World| {
            let both = |one: &participant::Participant| one.row.is_some_and(|row| row.epoch == 2);
            world.record.status() == Status::Committed && world.participants.iter().any(both)
        }),
        Property::sometimes("a call of the old leader comes after the end", |_, world: &World| {
            world.record.status() == Status::Aborted && world.sent.iter().any(|call| call.epoch < world.term)
        }),
    ]
}

fn any(world: &World, state: BranchState) -> bool {
    world.participants.iter().any(|one| one.is(state))
}

fn outcome(world: &World) -> Option<Outcome> {
    world.record.decision().map(|decision| decision.outcome)
}

fn two(bug: Bug) -> TransactionModel {
    use Intent::{Agrees, Reads, Refuses};
    let casts = vec![vec![Agrees, Agrees], vec![Agrees, Refuses], vec![Agrees, Reads]];
    TransactionModel { casts, last_term: 2, repeats: 0, mistake: bug }
}

fn assert_holds(model: TransactionModel, at_least: usize) {
    let checker = model.checker().spawn_bfs().join();
    checker.assert_properties();
    let states = checker.unique_state_count();
    assert!(states >= at_least, "only {states} states: the model has become too small to prove anything");
}

/// Explores until the property is violated.
fn assert_violates(bug: Bug, property: &'static str) {
    let enough = HasDiscoveries::AnyOf(BTreeSet::from([property]));
    let checker = two(bug).checker().finish_when(enough).spawn_bfs().join();
    assert!(checker.discovery(property).is_some(), "{property:?} did not catch the planted mistake");
}

#[test]
fn two_participants_hold() {
    assert_holds(two(Bug::None), 5_000);
}

#[test]
fn calls_that_come_twice_change_nothing() {
    let casts = vec![vec![Intent::Agrees, Intent::Agrees]];
    assert_holds(TransactionModel { casts, last_term: 2, repeats: 1, mistake: Bug::None }, 5_000);
}

#[test]
fn three_participants_hold() {
    let casts = vec![vec![Intent::Agrees; 3]];
    assert_holds(TransactionModel { casts, last_term: 1, repeats: 0, mistake: Bug::None }, 5_000);
}

#[test]
fn a_participant_that_keeps_no_aborted_row_is_caught() {
    assert_violates(Bug::NoAbortedRow, NONE_HANGS);
}

#[test]
fn a_late_prepare_that_is_taken_is_caught() {
    assert_violates(Bug::PreparesAnew, NONE_HANGS);
}

#[test]
fn an_abort_that_does_not_reach_the_silent_is_caught() {
    assert_violates(Bug::ForgetsTheSilent, NONE_HANGS);
}

#[test]
fn a_commit_that_is_told_before_its_entry_is_caught() {
    assert_violates(Bug::CommitsTooSoon, FROM_THE_LOG);
    assert_violates(Bug::CommitsTooSoon, ATOMIC);
}

#[test]
fn silence_that_is_taken_for_a_yes_is_caught() {
    assert_violates(Bug::SilenceAgrees, ALL_AGREED);
}

#[test]
fn a_no_that_is_taken_for_a_yes_is_caught() {
    assert_violates(Bug::IgnoresNoVote, ATOMIC);
    assert_violates(Bug::IgnoresNoVote, FOLLOWED);
}

#[test]
fn a_decision_that_changes_is_caught() {
    assert_violates(Bug::DecidesAgain, ONE_DECISION);
    assert_violates(Bug::DecidesAgain, SOUND);
}

#[test]
fn an_election_that_aborts_is_caught() {
    assert_violates(Bug::ElectionAborts, HAS_A_CAUSE);
}
