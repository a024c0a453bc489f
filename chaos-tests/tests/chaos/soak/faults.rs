//! Carries out the plan. A fault is recorded only with evidence that it has taken effect; without any, the
//! run fails.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::READY_TIMEOUT;
use hub_chaos_tests::history::Event;
use hub_chaos_tests::history::FaultKind::{self, *};
use hub_chaos_tests::power::{self, Unsynced};
use hub_chaos_tests::proxy::FaultProxy;
use hub_chaos_tests::support::metric;
use hub_chaos_tests::{shim, wait};
use hub_test_servers::Server;
use tokio::time::sleep;

use super::plan::{Episode, Fault, Plan};
use super::replicas;
use super::stage::{NODES, Stage, others};
use super::world::World;

/// The least time without a fault before each episode.
const MIN_EPISODE_GAP: Duration = Duration::from_secs(2);
const NETWORK_DELAY: Duration = Duration::from_millis(25);
/// In seconds. Each is more than the cluster tolerates.
const CLOCK_STEPS: [i64; 6] = [-86_400, -600, -20, 20, 600, 86_400];

/// Returns once the cluster has recovered from the last episode.
pub(super) async fn inflict(stage: &mut Stage, world: &World, plan: &Plan) -> anyhow::Result<()> {
    let began = world.history.now();
    let elapsed = || Duration::from_micros(world.history.now() - began);

    for (number, episode) in plan.episodes.iter().enumerate() {
        if plan.is_too_late(number, elapsed()) {
            continue;
        }

        // Episodes that follow a slow one catch up.
        let due = episode.length * u32::try_from(number)?;
        sleep(due.saturating_sub(elapsed()).max(MIN_EPISODE_GAP)).await;

        // A node forgets a mismatch with its process.
        replicas::record(stage, world).await?;
        play(stage, world, episode).await.with_context(|| format!("{:?}", episode.faults))?;
    }

    sleep(plan.duration.saturating_sub(elapsed())).await;
    Ok(())
}

async fn play(stage: &mut Stage, world: &World, episode: &Episode) -> anyhow::Result<()> {
    let mut victims = Vec::new();
    for fault in &episode.faults {
        let node = stage.find(fault.victim).await?;
        let ends_process = matches!(fault.kind, Kill | PowerCut | FullDisk | EmptiedNode);
        victims.push(if ends_process && episode.spares_first_node { node.max(1) } else { node });
    }

    for (fault, node) in episode.faults.iter().zip(&victims) {
        sleep(fault.stagger).await;
        let since = world.history.now();
        let evidence = begin(stage, fault, *node).await?;
        world.record(Event::FaultBegan { kind: fault.kind, since, evidence });
    }

    sleep(episode.overlap).await;

    for &index in &episode.endings {
        let fault = &episode.faults[index];
        sleep(fault.stagger).await;
        end(stage, fault.kind, victims[index]).await?;
        world.record(Event::FaultEnded { kind: fault.kind });
    }
    stage.recover().await
}

/// Returns the evidence.
async fn begin(stage: &mut Stage, fault: &Fault, node: usize) -> anyhow::Result<String> {
    let evidence = match fault.kind {
        Kill => {
            stage.cluster.kill(node).await?;
            stage.proxies[node].set_refusing(true);
            "died of SIGKILL".to_owned()
        }
        Freeze => {
            stage.cluster.nodes[node].freeze().await?;
            "is stopped".to_owned()
        }
        PowerCut => {
            stage.cluster.kill(node).await?;
            format!("died, and lost {} sectors", tear_disk(stage, node, fault.seed).await?)
        }
        FullDisk => {
            // The proof follows at the end: the node must have exited because of this.
            stage.cluster.nodes[node].disk().start(shim::Fault::NoSpace)?;
            "cannot write".to_owned()
        }
        HungDisk => hang_disk(stage, node).await?,
        PostgresCut => cut_off_postgres(stage, node).await?,
        RabbitMqAlarm => return raise_alarm(stage, node).await,
        EmptiedNode => {
            stage.cluster.kill(node).await?;
            stage.cluster.nodes[node].erase()?;
            "died, and has no data".to_owned()
        }
        Partition | InboundCut | OutboundCut | Delay => disturb_network(stage, fault.kind, node).await?,
        ClockStep => step_clock(stage, node, CLOCK_STEPS[fault.seed as usize % CLOCK_STEPS.len()]).await?,
        Blackout => return black_out(stage, fault.seed).await,
        RollingRestart => return restart_in_turn(stage, node).await,
        PostgresRestart | RabbitMqRestart | RedisRestart => return stop_server(stage, fault.kind).await,
    };
    Ok(format!("node {} {evidence}", node + 1))
}

/// Nodes are only launched: while another fault lasts, they may not get ready.
async fn end(stage: &mut Stage, kind: FaultKind, node: usize) -> anyhow::Result<()> {
    match kind {
        Kill | PowerCut | EmptiedNode => stage.launch(node),
        Blackout => (0..NODES).try_for_each(|node| stage.launch(node)),
        Freeze => stage.cluster.nodes[node].thaw(),
        FullDisk => {
            let full = &mut stage.cluster.nodes[node];
            let status = full.wait_exit(READY_TIMEOUT).await?;
            anyhow::ensure!(
                status.code().is_some_and(|code| code != 0),
                "on a full disk, it ended with {status}"
            );
            full.disk().clear_fault(shim::Fault::NoSpace)?;
            stage.launch(node)
        }
        RollingRestart => Ok(()),
        HungDisk => stage.cluster.nodes[node].disk().clear_fault(shim::Fault::Hang),
        PostgresCut => stage.postgres_proxy().map(|proxy| proxy.set_blocked(&[])),
        RabbitMqAlarm => server(stage, kind)?.admin().limit_memory(0.6).await,
        Partition | InboundCut | OutboundCut | Delay => {
            for proxy in &stage.proxies {
                proxy.set_blocked(&[]);
                proxy.set_delay(Duration::ZERO);
            }
            Ok(())
        }
        ClockStep => stage.cluster.nodes[node].disk().step_clock(0),
        PostgresRestart | RabbitMqRestart | RedisRestart => server(stage, kind)?.start().await,
    }
}

/// Returns how many sectors were lost.
async fn tear_disk(stage: &Stage, node: usize, seed: u64) -> anyhow::Result<usize> {
    let disk = stage.cluster.nodes[node].disk().clone();
    let loss = tokio::task::spawn_blocking(move || power::cut(&disk, Unsynced::Torn { seed })).await??;
    Ok(loss.sectors)
}

async fn black_out(stage: &mut Stage, seed: u64) -> anyhow::Result<String> {
    stage.cluster.kill_all().await?;
    let mut sectors = Vec::new();
    for node in 0..NODES {
        sectors.push(tear_disk(stage, node, seed.rotate_left(node as u32)).await?);
    }
    Ok(format!("all nodes died, and lost {sectors:?} sectors"))
}

async fn restart_in_turn(stage: &mut Stage, first: usize) -> anyhow::Result<String> {
    for node in std::iter::once(first).chain(others(first)) {
        stage.cluster.nodes[node].stop().await?;
        stage.launch(node)?;
        stage.recover().await?;
    }
    Ok("each node exited with success, and got ready again".to_owned())
}

async fn disturb_network(stage: &Stage, kind: FaultKind, node: usize) -> anyhow::Result<String> {
    let number = |node: usize| node as u8 + 1;
    let disturbed = || stage.proxies.iter().map(FaultProxy::disturbed).sum::<usize>();
    let before = disturbed();

    if matches!(kind, Partition | InboundCut) {
        stage.proxies[node].set_blocked(&others(node).map(number).collect::<Vec<_>>());
    }
    if matches!(kind, Partition | OutboundCut) {
        others(node).for_each(|other| stage.proxies[other].set_blocked(&[number(node)]));
    }
    if kind == Delay {
        stage.proxies[node].set_delay(NETWORK_DELAY);
    }

    wait::until("traffic meets the fault", READY_TIMEOUT, async || {
        let chunks = disturbed() - before;
        Ok((chunks > 0).then(|| format!("has {chunks} chunks of its traffic held up")))
    })
    .await
}

async fn hang_disk(stage: &Stage, node: usize) -> anyhow::Result<String> {
    let disk = stage.cluster.nodes[node].disk();
    disk.start(shim::Fault::Hang)?;

    wait::until("a write hangs", READY_TIMEOUT, async || {
        Ok(disk.has_hung()?.then(|| "waits for its disk".to_owned()))
    })
    .await
}

async fn cut_off_postgres(stage: &Stage, node: usize) -> anyhow::Result<String> {
    let proxy = stage.postgres_proxy()?;
    let before = proxy.disturbed();
    proxy.set_blocked(&[node as u8 + 1]);

    wait::until("a statement meets the fault", READY_TIMEOUT, async || {
        Ok((proxy.disturbed() > before).then(|| "has its traffic to PostgreSQL held up".to_owned()))
    })
    .await
}

async fn raise_alarm(stage: &Stage, node: usize) -> anyhow::Result<String> {
    server(stage, RabbitMqAlarm)?.admin().limit_memory(0.0).await?;

    wait::until("the broker blocks a node", READY_TIMEOUT, async || {
        let is_blocked = metric(&stage.cluster, node, "hub_rabbitmq_blocked").await? > 0.0;
        Ok(is_blocked.then(|| "the broker blocks its publishers".to_owned()))
    })
    .await
}

async fn step_clock(stage: &Stage, node: usize, seconds: i64) -> anyhow::Result<String> {
    stage.cluster.nodes[node].disk().step_clock(seconds)?;
    wait::until("the node sees that its clock is off", READY_TIMEOUT, async || {
        let offset = metric(&stage.cluster, node, "hub_clock_offset_seconds").await?;
        Ok((offset.abs() > seconds.abs() as f64 / 2.0)
            .then(|| format!("was set {seconds:+} s, and is {offset} s off")))
    })
    .await
}

async fn stop_server(stage: &Stage, kind: FaultKind) -> anyhow::Result<String> {
    let server = server(stage, kind)?;
    match kind {
        RabbitMqRestart => server.stop().await?,
        _ => server.kill().await?,
    }
    anyhow::ensure!(!server.is_ready().await, "the server still answers");
    Ok("the server takes no connections".to_owned())
}

fn server(stage: &Stage, kind: FaultKind) -> anyhow::Result<&Server> {
    let servers = stage.servers.as_ref().context("the store is built in")?;
    match kind {
        RabbitMqRestart | RabbitMqAlarm => servers.rabbitmq(),
        RedisRestart => servers.redis(),
        _ => Ok(&servers.postgres),
    }
}
