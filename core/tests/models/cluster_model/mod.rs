//! Plays thousands of generated sequences of events on nodes: they are started, stopped, emptied, restored
//! from an older copy, moved, cut off, stalled and slowed down. The hub's own code makes the decisions about
//! the cluster; the log and the votes are a small model of Raft.
//!
//! As long as fewer than half of the nodes are unwell at a time, there is one cluster in the end, it has
//! every acknowledged entry, and it can write again.

mod clocks;
mod events;
mod log_regression;
mod model;
mod raft;

use events::{Bug, ELECTIONS, EVERYTHING, Event, EventMix};

/// Set this variable to repeat one sequence.
const SEED_VAR: &str = "CLUSTER_MODEL_SEED";

/// How many times more sequences run with `HUB_LONG=1`.
const LONG_RUN_FACTOR: u64 = 20;

fn seeds(count: u64) -> Vec<u64> {
    let count =
        if std::env::var("HUB_LONG").is_ok_and(|long| long == "1") { count * LONG_RUN_FACTOR } else { count };
    let given = std::env::var(SEED_VAR).ok().and_then(|seed| seed.parse().ok());
    given.map_or_else(|| (1..=count).collect(), |seed| vec![seed])
}

fn play(nodes: usize, mix: EventMix, count: u64) -> Result<(), String> {
    for seed in seeds(count) {
        events::play(nodes, mix, seed, Bug::None).map_err(|wrong| {
            let again = format!("{SEED_VAR}={seed} cargo test -p hub-core cluster_model::nodes_{nodes}");
            format!("{nodes} nodes, seed {seed}: {wrong}\nagain: {again}")
        })?;
    }
    Ok(())
}

#[test]
fn nodes_1() -> Result<(), String> {
    play(1, EVERYTHING, 200)
}

#[test]
fn nodes_3() -> Result<(), String> {
    play(3, EVERYTHING, 600)
}

#[test]
fn nodes_5() -> Result<(), String> {
    play(5, EVERYTHING, 200)
}

#[test]
fn nodes_3_in_elections() -> Result<(), String> {
    play(3, ELECTIONS, 1_000)
}

#[test]
fn nodes_5_in_elections() -> Result<(), String> {
    play(5, ELECTIONS, 200)
}

#[test]
fn a_planted_mistake_is_found() {
    for bug in [Bug::NewcomersAdd, Bug::NobodyInvites] {
        let found = (1..=4_000).any(|seed| events::play(3, EVERYTHING, seed, bug).is_err());
        assert!(found, "{bug:?} was not found");
    }
}

fn is_loss(outcome: Result<(), String>) -> bool {
    outcome.is_err_and(|wrong| wrong.contains("leads without an entry that was committed"))
}

#[test]
fn a_planted_mistake_about_old_copies_is_found_as_a_loss() {
    // Each mistake must lose an entry in a sequence in which the next better rule loses none.
    for (bug, better) in [
        (Bug::OldCopiesVote, Bug::OnlyThisTermCounts),
        (Bug::OnlyThisTermCounts, Bug::OnlyLeadersAnswer),
        (Bug::OnlyLeadersAnswer, Bug::None),
        (Bug::OnlyTheCommitIndexCounts, Bug::None),
    ] {
        let play = |seed, bug| events::play(3, ELECTIONS, seed, bug);
        let found = (1..=4_000).any(|seed| is_loss(play(seed, bug)) && play(seed, better).is_ok());
        assert!(found, "{bug:?} was not found");
    }
}

/// Node 2 lags. Leader 0 dies, node 1 is elected, node 0 returns from an old copy, and node 1 stalls.
fn old_copy_after_an_election(bug: Bug) -> Result<(), String> {
    let mut world = events::bootstrap(3, 0, bug)?;
    for (leader, event, at, ticks) in [
        (0, Event::Copy, 0, 0),
        (0, Event::Lag, 2, 30),
        (0, Event::Stop, 0, 6),
        (1, Event::Restore, 0, 0),
        (1, Event::Stall, 1, 6),
    ] {
        assert_eq!(world.leader(), Some(leader), "before {event:?}");
        assert!(events::apply_event(&mut world, event, at, at), "{event:?} is not allowed");
        events::wait(&mut world, ticks)?;
    }
    events::recover(&mut world)
}

#[test]
fn an_old_copy_that_returns_after_an_election_loses_nothing() {
    assert!(is_loss(old_copy_after_an_election(Bug::OnlyThisTermCounts)));
    assert_eq!(old_copy_after_an_election(Bug::None), Ok(()));
}
