//! A model checker for breakers. On the real record, it tries every order in which the proposals of a small
//! cluster can be made, lost, repeated, delayed and applied, and in which its leader and the leader's clock
//! can change. The properties of breakers must hold in all of them.
//!
//! To show that the properties can fail, each has to catch a mistake that is planted between the model and
//! the record.

mod machine;
mod probes;
mod votes;

use std::collections::BTreeSet;

use machine::Bug;

use stateright::{Checker, HasDiscoveries, Model};

/// A model with a limit on how deep the checker explores it. The limit is the same with and without a
/// mistake: otherwise, a property could hold only because the search ends before the step that violates it.
trait Bounded: Model + Send + Sync + 'static {
    const DEPTH: usize;
}

impl Bounded for probes::Probes {
    // Each further step takes several times the memory.
    const DEPTH: usize = 8;
}

impl Bounded for votes::Votes {
    const DEPTH: usize = 10;
}

/// Explores everything. Fails if a property does not hold, or if an outcome that must be possible is not
/// reached.
fn assert_holds<M>(model: M, at_least: usize)
where
    M: Bounded,
    M::State: Clone + std::fmt::Debug + std::hash::Hash + PartialEq + Send + Sync,
    M::Action: Clone + std::fmt::Debug + PartialEq,
{
    let checker = model.checker().target_max_depth(M::DEPTH).spawn_bfs().join();
    checker.assert_properties();
    let states = checker.unique_state_count();
    assert!(states >= at_least, "only {states} states: the model has become too small to prove anything");
}

/// Explores until the property is violated.
fn assert_violates<M>(model: M, property: &'static str)
where
    M: Bounded,
    M::State: Clone + std::fmt::Debug + std::hash::Hash + PartialEq + Send + Sync,
    M::Action: Clone + std::fmt::Debug + PartialEq,
{
    let enough = HasDiscoveries::AnyOf(BTreeSet::from([property]));
    let checker = model.checker().target_max_depth(M::DEPTH).finish_when(enough).spawn_bfs().join();
    assert!(checker.discovery(property).is_some(), "{property:?} did not catch the planted mistake");
}

#[test]
fn probes_hold() {
    assert_holds(probes::Probes::new(Bug::None), 1_000);
}

#[test]
fn votes_hold() {
    assert_holds(votes::Votes::new(Bug::None), 1_000);
}

#[test]
fn a_second_grant_is_caught() {
    assert_violates(probes::Probes::new(Bug::SecondGrant), probes::ONE_PROBE);
}

#[test]
fn a_grant_that_is_given_back_while_it_is_used_is_caught() {
    assert_violates(probes::Probes::new(Bug::ReturnsUsed), probes::ONE_PROBE);
}

#[test]
fn a_grant_that_never_ends_is_caught() {
    assert_violates(probes::Probes::new(Bug::NoGrantEnd), probes::SOUND);
}

#[test]
fn an_open_breaker_that_is_never_tried_again_is_caught() {
    assert_violates(probes::Probes::new(Bug::NoRetryAt), probes::SOUND);
}

#[test]
fn traffic_that_moves_a_forced_mode_is_caught() {
    assert_violates(probes::Probes::new(Bug::ForcedMoves), probes::FORCED_STANDS);
}

#[test]
fn a_delivery_that_counts_twice_is_caught() {
    assert_violates(probes::Probes::new(Bug::CountsTwice), probes::CLOSED_BY_DELIVERIES);
}

#[test]
fn a_replica_that_takes_its_own_time_is_caught() {
    assert_violates(probes::Probes::new(Bug::OwnClock), probes::REPLICAS_AGREE);
}

#[test]
fn a_stale_probe_result_is_caught() {
    assert_violates(probes::Probes::new(Bug::IgnoresEpoch), probes::STALE_IS_NOTHING);
}

#[test]
fn a_stale_vote_is_caught() {
    assert_violates(votes::Votes::new(Bug::IgnoresEpoch), votes::STALE_IS_NOTHING);
}

#[test]
fn a_cluster_that_does_not_hear_objections_is_caught() {
    assert_violates(votes::Votes::new(Bug::IgnoresObjections), votes::ONE_BAD_NETWORK);
}

#[test]
fn votes_hold_in_an_outage() {
    assert_holds(votes::Votes::in_outage(Bug::None), 500);
}

#[test]
fn an_objection_that_is_taken_for_a_newer_one_is_caught() {
    assert_violates(votes::Votes::in_outage(Bug::FreshensObjections), votes::OLD_IS_NO_OBJECTION);
}
