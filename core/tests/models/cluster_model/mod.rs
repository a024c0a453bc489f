//! Plays thousands of generated sequences of events on nodes: they are started, stopped, emptied, restored from an older copy,
//! moved and cut off. The hub's own code makes the decisions about the cluster; the log and the votes are a small model of Raft.
//!
//! As long as fewer than half of the nodes are unwell at a time, there is one cluster in the end, it has every acknowledged
//! entry, and it can write again.

mod clocks;
mod events;
mod model;
mod raft;

use events::Mistake;

/// Set this variable to repeat one sequence.
const SEED: &str = "CLUSTER_MODEL_SEED";

/// How many times more sequences run with `HUB_LONG=1`.
const LONG: u64 = 20;

fn seeds(count: u64) -> Vec<u64> {
    let count = if std::env::var("HUB_LONG").is_ok_and(|long| long == "1") { count * LONG } else { count };
    let given = std::env::var(SEED).ok().and_then(|seed| seed.parse().ok());
    given.map_or_else(|| (1..=count).collect(), |seed| vec![seed])
}

fn play(nodes: usize, count: u64) -> Result<(), String> {
    for seed in seeds(count) {
        events::play(nodes, seed, Mistake::None).map_err(|wrong| {
            let again = format!("{SEED}={seed} cargo test -p hub-core cluster_model::nodes_{nodes}");
            format!("{nodes} nodes, seed {seed}: {wrong}\nagain: {again}")
        })?;
    }
    Ok(())
}

#[test]
fn nodes_1() -> Result<(), String> {
    play(1, 200)
}

#[test]
fn nodes_3() -> Result<(), String> {
    play(3, 600)
}

#[test]
fn nodes_5() -> Result<(), String> {
    play(5, 200)
}

#[test]
fn a_planted_mistake_is_found() {
    for (nodes, mistake) in
        [(3, Mistake::OldCopiesVote), (3, Mistake::NewcomersAdd), (3, Mistake::NobodyInvites)]
    {
        let found = (1..=4_000).any(|seed| events::play(nodes, seed, mistake).is_err());
        assert!(found, "{mistake:?} was not found");
    }
}
