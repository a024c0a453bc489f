//! RabbitMQ restarts, closes connections, and loses messages.

use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::support::TARGETS;
use hub_chaos_tests::{sizes, wait};

use super::harness::{FAST_RESPONSE, Harness, RECOVERY_TIMEOUT, SLOW_RESPONSE};

/// Messages that are accepted while it is down.
const MESSAGES_DURING_FAULT: usize = 100;
/// How often more messages are sent while they must pile up, in case the hubs have already taken the earlier
/// ones.
const REFILL_INTERVAL: Duration = Duration::from_secs(8);

/// A virtual host that exists only on the old disk.
const MARKER_VHOST: &str = "mark";

/// Stops it, and starts it again. Messages are accepted meanwhile.
pub(crate) async fn restarted(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let before = harness.servers.rabbitmq()?.admin().started().await?;
    harness.servers.rabbitmq()?.stop().await?;
    harness.wait_for_accepted(MESSAGES_DURING_FAULT).await?;
    harness.servers.rabbitmq()?.start().await?;
    let after = harness.servers.rabbitmq()?.admin().started().await?;
    anyhow::ensure!(before != after, "RabbitMQ has been running since {before}: it was not restarted");
    wait_until_reconnected(harness).await?;
    harness.works().await?;
    harness.record_fault(format!("RabbitMQ was restarted: it started at {before}, and again at {after}"));
    Ok(())
}

async fn connections(harness: &Harness) -> anyhow::Result<HashSet<String>> {
    Ok(harness.servers.rabbitmq()?.admin().connections().await?.into_iter().collect())
}

/// Deliveries go on without the broker, so they do not show this.
async fn wait_until_reconnected(harness: &Harness) -> anyhow::Result<()> {
    wait::until("the hubs are connected again", RECOVERY_TIMEOUT, async || {
        Ok((connections(harness).await?.len() >= harness.cluster.nodes.len()).then_some(()))
    })
    .await
}

/// Closes all connections, as an operator can.
pub(crate) async fn connections_closed(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let hubs = harness.cluster.nodes.len();
    let before = connections(harness).await?;
    anyhow::ensure!(before.len() >= hubs, "only {} connections", before.len());
    harness.servers.rabbitmq()?.admin().close_connections().await?;
    let after = wait::until("all connections are new", RECOVERY_TIMEOUT, async || {
        let now = connections(harness).await?;
        let all = now.len() >= hubs && now.is_disjoint(&before);
        anyhow::ensure!(all, "before: {before:?}, now: {now:?}");
        Ok(Some(now.len()))
    })
    .await?;
    harness.works().await?;
    harness.record_fault(format!("{} connections to RabbitMQ were closed, {after} opened", before.len()));
    Ok(())
}

/// Lets messages pile up for the first target until `count` finds some in its queue. Returns their ids, and
/// the count.
async fn build_backlog(
    harness: &Harness,
    count: impl AsyncFn(&str) -> anyhow::Result<usize>,
) -> anyhow::Result<(Vec<String>, usize)> {
    let target = TARGETS.first().context("a target")?;
    harness.receiver.set_delay(SLOW_RESPONSE);
    let mut ids = harness.burst(target).await?;
    let queue = format!("chaos.{target}");
    let mut counted = pin!(wait::until("messages wait in the broker", RECOVERY_TIMEOUT, async || {
        Ok(Some(count(&queue).await?).filter(|count| *count > 0))
    }));
    loop {
        match tokio::time::timeout(REFILL_INTERVAL, &mut counted).await {
            Ok(count) => return Ok((ids, count?)),
            Err(_) => ids.extend(harness.burst(target).await?),
        }
    }
}

/// Purges a queue, as an operator can.
pub(crate) async fn purged(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let admin = harness.servers.rabbitmq()?.admin();
    let (ids, purged) = build_backlog(harness, async |queue| admin.purge(queue).await).await?;
    harness.receiver.set_delay(FAST_RESPONSE);
    harness.arrived(&ids).await?;
    harness.works().await?;
    harness.record_fault(format!("{purged} messages were purged from a queue of RabbitMQ"));
    Ok(())
}

/// Wipes its disk.
pub(crate) async fn wiped(harness: &mut Harness) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let admin = harness.servers.rabbitmq()?.admin();
    admin.add_virtual_host(MARKER_VHOST).await?;
    let depth = async |name: &str| {
        Ok(admin.queues().await?.iter().find(|queue| queue.name == name).map_or(0, |queue| queue.ready))
    };
    let (ids, depth) = build_backlog(harness, depth).await?;
    harness.servers.rabbitmq()?.wipe().await?;
    let virtual_hosts = admin.virtual_hosts().await?;
    anyhow::ensure!(virtual_hosts == ["/"], "this is still the old disk: {virtual_hosts:?}");
    wait_until_reconnected(harness).await?;
    harness.receiver.set_delay(FAST_RESPONSE);
    harness.arrived(&ids).await?;
    harness.works().await?;
    harness.record_fault(format!("RabbitMQ lost its disk, and {depth} messages in a queue with it"));
    Ok(())
}
