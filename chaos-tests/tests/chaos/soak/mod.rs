//! The soak: all patterns at once, under faults that overlap. It records a history, which the checker judges.
//!
//! | variable | meaning |
//! |---|---|
//! | `HUB_SOAK_SEED` | chooses the faults |
//! | `HUB_SOAK_SECONDS` | how long they go on |
//! | `HUB_SOAK_PACE_MS` | the time between two jobs of each kind of work |
//! | `HUB_SOAK_HISTORY` | the history of an earlier run: only checks and draws it again |

mod checkouts;
mod clients;
mod consumers;
mod content;
mod ending;
mod faults;
mod operators;
mod plan;
mod replicas;
mod services;
mod stage;
mod world;

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::history::{self, Event, Recorder};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{checker, picture, scenario, sizes, usage};

use self::plan::{Plan, Store};
use self::stage::{Stage, Vacuum};
use self::world::World;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// By then, a node has closed its idle connections: those of clients after 75 s, and its own after 60 s,
/// which its pool checks every 60 s.
const IDLE_PERIOD: Duration = Duration::from_secs(130);

fn soak_on(store: Store, vacuum: Vacuum) -> anyhow::Result<()> {
    if let Some(path) = std::env::var_os("HUB_SOAK_HISTORY") {
        return judge(Path::new(&path));
    }

    let sizes = sizes::current();
    let seed = number("HUB_SOAK_SEED")?.unwrap_or(1);
    let duration = number("HUB_SOAK_SECONDS")?.map_or(sizes.soak_duration, Duration::from_secs);
    let pace = number("HUB_SOAK_PACE_MS")?.map_or(sizes.soak_pace, Duration::from_millis);
    anyhow::ensure!(duration < sizes.limit, "a scenario must end within {:?}", sizes.limit);

    let suffix = if vacuum == Vacuum::HeldBack { "-vacuum" } else { "" };
    let mut name = format!("soak-{}{suffix}-{seed}", store.name());
    // A retry must not overwrite the history of the failure.
    if let Some(attempt) = number("NEXTEST_ATTEMPT")?.filter(|attempt| *attempt > 1) {
        name = format!("{name}-attempt-{attempt}");
    }
    let plan = Plan::new(seed, duration, store);
    scenario::run_concurrently(&name, async |dir| Box::pin(soak(dir, &plan, pace, vacuum)).await)
        .with_context(|| {
            let (seconds, millis) = (duration.as_secs(), pace.as_millis());
            format!("HUB_SOAK_SEED={seed} HUB_SOAK_SECONDS={seconds} HUB_SOAK_PACE_MS={millis}")
        })
}

fn number(variable: &'static str) -> anyhow::Result<Option<u64>> {
    std::env::var(variable).ok().map(|text| text.parse().context(variable)).transpose()
}

async fn soak(dir: &TestDir, plan: &Plan, pace: Duration, vacuum: Vacuum) -> anyhow::Result<()> {
    // Beside the folder, which a test that passes removes.
    let path = dir.path().with_extension("jsonl");
    let mut stage = Stage::start(dir, plan.store, vacuum).await?;
    let world = World::start(dir, &stage.cluster, Recorder::create(&path)?).await?;
    let long = plan.is_long();
    world.record(Event::Began { seed: plan.seed, nodes: stage::NODES, faults: plan.kinds(), long });

    // The services and the samples go on until the run is over.
    let folders: Vec<_> = stage.cluster.nodes.iter().map(|node| node.data()).collect();
    let ran = tokio::select! {
        ran = Box::pin(run(&mut stage, &world, plan, pace)) => ran,
        failed = services::serve_pushes(&world) => failed,
        failed = consumers::consume(&world) => failed,
        failed = sample(&world, &folders) => failed,
    };
    if let Err(error) = &ran {
        world.record(Event::Unexpected(format!("the run broke off: {error:#}")));
    }

    drop(stage);
    world.history.flush()?;
    match ran {
        Ok(()) => judge(&path),
        Err(error) => {
            judge(&path).context(format!("the run broke off, so open work counts as lost: {error:#}"))
        }
    }
}

async fn run(stage: &mut Stage, world: &World, plan: &Plan, pace: Duration) -> anyhow::Result<()> {
    let oldest = clients::fill_store(world).await?;
    let first_run = operators::start_schedule(world).await?;

    let faults = async {
        faults::inflict(stage, world, plan).await?;
        world.declare_healed();
        replicas::record(stage, world).await
    };
    let work = async {
        tokio::join!(clients::run(world, pace), operators::run(world));
        Ok(())
    };
    let (comparisons, ()) = tokio::try_join!(faults, work)?;

    operators::stop_schedule(world, first_run).await?;
    ending::drain(world).await;
    ending::await_retention(world, &oldest).await;
    replicas::await_more(stage, world, &comparisons).await;
    ending::record_branches(world, &stage.cluster.client).await?;

    // The checker counts the files that are still open afterwards.
    if plan.is_long() {
        tokio::time::sleep(IDLE_PERIOD).await;
    }

    stage.ensure_vacuum_was_held_back().await?;
    stage.ensure_no_panic()
}

async fn sample(world: &World, folders: &[impl AsRef<Path>]) -> anyhow::Result<()> {
    loop {
        world.record(Event::Sampled(folders.iter().map(|data| usage::measure(data.as_ref())).collect()));
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// Draws a history, and checks it.
fn judge(path: &Path) -> anyhow::Result<()> {
    let history = history::read(path)?;
    let picture = path.with_extension("svg");
    picture::draw(&history, &picture)?;
    writeln!(io::stdout(), "{} events in {}, drawn in {}", history.len(), path.display(), picture.display())?;

    let verdict = checker::check(&history);
    anyhow::ensure!(verdict.is_clean(), "{verdict}");
    Ok(())
}

/// In a debug build, this work keeps more than one processor busy. Beside other clusters, heartbeats can be
/// so late that no leader lasts.
mod exclusive {
    use super::*;

    mod extended {
        use super::*;

        #[test]
        fn every_promise_holds_on_the_built_in_store() -> anyhow::Result<()> {
            soak_on(Store::BuiltIn, Vacuum::Free)
        }

        #[test]
        fn every_promise_holds_on_all_three_servers() -> anyhow::Result<()> {
            soak_on(Store::Servers, Vacuum::Free)
        }

        #[test]
        fn every_promise_holds_while_an_old_transaction_holds_back_vacuum() -> anyhow::Result<()> {
            soak_on(Store::Servers, Vacuum::HeldBack)
        }
    }
}
