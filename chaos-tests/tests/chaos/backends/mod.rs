//! Three hubs on servers of their own: hubs and servers are killed, stopped, frozen and emptied in turn,
//! under load.

mod backlog;
mod broker_startup_errors;
mod day_rollover;
mod degraded;
mod empty_folder;
mod failover;
mod harness;
mod hubs;
mod long_transaction;
mod postgres;
mod rabbitmq;
mod redis;
mod rollout;
mod site_loss;
mod startup_errors;
mod write_blockers;

use hub_chaos_tests::servers::{ServerSet, Servers};
use hub_chaos_tests::{scenario, sizes};

use self::harness::Harness;

#[test]
fn every_promise_is_kept_on_all_three_servers() -> anyhow::Result<()> {
    scenario::run_concurrently("servers-faults", async |folder| {
        let mut harness =
            Harness::start_with(folder, ServerSet::Everything, &[redis::RATE_LIMIT_SETTING]).await?;
        let sizes = sizes::current();
        harness.start_load()?;
        for round in 0..sizes.rounds {
            rabbitmq::restarted(&mut harness).await?;
            rabbitmq::connections_closed(&mut harness).await?;
            rabbitmq::purged(&mut harness).await?;
            rabbitmq::wiped(&mut harness).await?;
            redis::flushed(&mut harness).await?;
            redis::killed(&mut harness).await?;
            hubs::killed(&mut harness, round).await?;
            // In a short run, only the other tests cover these faults.
            if sizes.all_fault_kinds {
                postgres::restarted(&mut harness).await?;
                postgres::paused(&mut harness).await?;
                hubs::majority_killed(&mut harness, round).await?;
            }
        }
        harness.finish().await
    })
}

mod extended {
    use super::*;

    #[test]
    fn every_promise_is_kept_on_a_full_disk() -> anyhow::Result<()> {
        scenario::run_concurrently("postgres-full", async |folder| {
            let servers = Servers::launch(ServerSet::Postgres).await?;
            postgres::on_small_disk(&servers.postgres).await?;
            let mut harness = Harness::start_on(folder, servers, &[]).await?;
            harness.start_load()?;
            for _ in 0..sizes::current().rounds {
                postgres::full(&mut harness).await?;
            }
            harness.finish().await
        })
    }

    #[test]
    fn every_promise_is_kept_on_postgres() -> anyhow::Result<()> {
        scenario::run_concurrently("postgres-faults", async |folder| {
            let mut harness = Harness::start(folder, ServerSet::Postgres).await?;
            harness.start_load()?;
            for round in 0..sizes::current().rounds {
                hubs::killed(&mut harness, round).await?;
                postgres::restarted(&mut harness).await?;
                postgres::paused(&mut harness).await?;
                postgres::killed(&mut harness).await?;
                postgres::read_only(&mut harness).await?;
            }
            harness.finish().await
        })
    }

    #[test]
    fn one_hub_of_three_goes_on_alone() -> anyhow::Result<()> {
        scenario::run_concurrently("no-quorum", async |folder| {
            let mut harness = Harness::start(folder, ServerSet::Postgres).await?;
            harness.start_load()?;
            for round in 0..sizes::current().rounds {
                hubs::majority_killed(&mut harness, round).await?;
            }
            harness.finish().await
        })
    }
}
