//! RabbitMQ restarts, closes connections, and loses messages.

use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::{sizes, wait};

use super::stage::{QUICK, RECOVERED, SLOW, Stage};
use crate::support::TARGETS;

/// Messages that are accepted while it is down.
const MEANWHILE: usize = 100;
/// How often more messages are sent while they must pile up, in case the hubs have already taken the earlier ones.
const REFILL: Duration = Duration::from_secs(8);

/// A virtual host that exists only on the old disk.
const MARK: &str = "mark";

/// Stops it, and starts it again. Messages are accepted meanwhile.
pub(crate) async fn restarted(stage: &mut Stage) -> anyhow::Result<()> {
    stage.accepts(sizes::of_this_run().between).await?;
    let before = stage.servers.rabbitmq()?.admin().started().await?;
    stage.servers.rabbitmq()?.stop().await?;
    stage.accepts(MEANWHILE).await?;
    stage.servers.rabbitmq()?.start().await?;
    let after = stage.servers.rabbitmq()?.admin().started().await?;
    anyhow::ensure!(before != after, "RabbitMQ has been running since {before}: it was not restarted");
    stage.works().await?;
    stage.happened(format!("RabbitMQ was restarted: it started at {before}, and again at {after}"));
    Ok(())
}

async fn connections(stage: &Stage) -> anyhow::Result<HashSet<String>> {
    Ok(stage.servers.rabbitmq()?.admin().connections().await?.into_iter().collect())
}

/// Closes all connections, as an operator can.
pub(crate) async fn connections_closed(stage: &mut Stage) -> anyhow::Result<()> {
    stage.accepts(sizes::of_this_run().between).await?;
    let hubs = stage.cluster.nodes.len();
    let before = connections(stage).await?;
    anyhow::ensure!(before.len() >= hubs, "only {} connections", before.len());
    stage.servers.rabbitmq()?.admin().close_connections().await?;
    let after = wait::until("all connections are new", RECOVERED, async || {
        let now = connections(stage).await?;
        let all = now.len() >= hubs && now.is_disjoint(&before);
        anyhow::ensure!(all, "before: {before:?}, now: {now:?}");
        Ok(Some(now.len()))
    })
    .await?;
    stage.works().await?;
    stage.happened(format!("{} connections to RabbitMQ were closed, {after} opened", before.len()));
    Ok(())
}

/// Lets messages pile up for the first target until `count` finds some in its queue. Returns their ids, and the count.
async fn pile(
    stage: &Stage,
    count: impl AsyncFn(&str) -> anyhow::Result<usize>,
) -> anyhow::Result<(Vec<String>, usize)> {
    let target = TARGETS.first().context("a target")?;
    stage.receiver.set_delay(SLOW);
    let mut ids = stage.burst(target).await?;
    let queue = format!("chaos.{target}");
    let mut counted = pin!(wait::until("messages wait in the broker", RECOVERED, async || {
        Ok(Some(count(&queue).await?).filter(|count| *count > 0))
    }));
    loop {
        match tokio::time::timeout(REFILL, &mut counted).await {
            Ok(count) => return Ok((ids, count?)),
            Err(_) => ids.extend(stage.burst(target).await?),
        }
    }
}

/// Purges a queue, as an operator can.
pub(crate) async fn purged(stage: &mut Stage) -> anyhow::Result<()> {
    stage.accepts(sizes::of_this_run().between).await?;
    let admin = stage.servers.rabbitmq()?.admin();
    let (ids, purged) = pile(stage, async |queue| admin.purge(queue).await).await?;
    stage.receiver.set_delay(QUICK);
    stage.arrived(&ids).await?;
    stage.works().await?;
    stage.happened(format!("{purged} messages were purged from a queue of RabbitMQ"));
    Ok(())
}

/// Wipes its disk.
pub(crate) async fn wiped(stage: &mut Stage) -> anyhow::Result<()> {
    stage.accepts(sizes::of_this_run().between).await?;
    let admin = stage.servers.rabbitmq()?.admin();
    admin.add_virtual_host(MARK).await?;
    let depth = async |name: &str| {
        Ok(admin.queues().await?.iter().find(|queue| queue.name == name).map_or(0, |queue| queue.ready))
    };
    let (ids, depth) = pile(stage, depth).await?;
    stage.servers.rabbitmq()?.wipe().await?;
    let places = admin.virtual_hosts().await?;
    anyhow::ensure!(places == ["/"], "this is still the old disk: {places:?}");
    stage.receiver.set_delay(QUICK);
    stage.arrived(&ids).await?;
    stage.works().await?;
    stage.happened(format!("RabbitMQ lost its disk, and {depth} messages in a queue with it"));
    Ok(())
}
