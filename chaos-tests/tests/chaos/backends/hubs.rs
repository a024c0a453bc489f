//! Hubs that die.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::{sizes, wait};

use super::harness::{Harness, RECOVERY_TIMEOUT};

/// Messages that are accepted while a hub is dead.
const MESSAGES_DURING_FAULT: usize = 100;
/// Within this time, the server finishes the last statements of a frozen hub.
const STATEMENT_GRACE: Duration = Duration::from_secs(1);

/// Kills a hub in the middle of deliveries, and starts it again. Meanwhile the other hubs accept messages,
/// and repeat the deliveries that the dead hub had under way.
pub(crate) async fn killed(harness: &mut Harness, round: usize) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let victim = round % harness.cluster.nodes.len();
    loop {
        let in_flight = freeze_while_delivering(harness, victim).await?;
        harness.cluster.kill(victim).await?;
        harness.wait_for_accepted(MESSAGES_DURING_FAULT).await?;
        let again = are_delivered_again(harness, &in_flight).await?;
        harness.cluster.restart(victim).await?;
        harness.works().await?;
        if again {
            harness.record_fault(format!(
                "hub {victim} was killed with {} deliveries under way",
                in_flight.len()
            ));
            return Ok(());
        }
    }
}

/// Waits until one of these is delivered again. Returns `false` if the hub had finished all of them: a busy
/// server may store that only after it was asked for the claims.
async fn are_delivered_again(harness: &Harness, in_flight: &[(String, usize)]) -> anyhow::Result<bool> {
    let ids: Vec<_> = in_flight.iter().map(|(id, _)| format!("'{id}'")).collect();
    let open = format!("SELECT count(*) FROM deliveries WHERE id IN ({})", ids.join(", "));
    let again = || in_flight.iter().any(|(id, times)| harness.receiver.arrived(id) > *times);
    wait::until("what was under way is delivered again", RECOVERY_TIMEOUT, async || {
        let ended = harness.servers.postgres.sql(&open).await? == "0";
        Ok((again() || ended).then(again))
    })
    .await
}

/// Freezes a hub while it has deliveries under way. Returns their messages, and how often each has arrived.
async fn freeze_while_delivering(harness: &Harness, hub: usize) -> anyhow::Result<Vec<(String, usize)>> {
    let owner = harness.cluster.view(hub).await?.node_id.cast_signed();
    let node = harness.cluster.nodes.get(hub).context("no such hub")?;
    let claims = format!("SELECT id FROM deliveries WHERE owner = {owner}");
    let find_in_flight = async || -> anyhow::Result<Vec<(String, usize)>> {
        let claimed = harness.servers.postgres.sql(&claims).await?;
        let arrived = claimed.lines().map(|id| (id.to_owned(), harness.receiver.arrived(id)));
        Ok(arrived.filter(|(_, times)| *times > 0).collect())
    };

    wait::until("the hub is at work", RECOVERY_TIMEOUT, async || {
        // A freeze can make the hub's connections time out. If it were frozen again at once, it might never
        // reconnect.
        if find_in_flight().await?.is_empty() {
            return Ok(None);
        }

        node.freeze().await?;
        tokio::time::sleep(STATEMENT_GRACE).await;
        let in_flight = find_in_flight().await.inspect_err(|_| drop(node.thaw()))?;
        if in_flight.is_empty() {
            node.thaw()?;
            return Ok(None);
        }
        Ok(Some(in_flight))
    })
    .await
}

/// Kills two of three hubs. The third has no quorum but continues to work, even after it is killed and
/// started again.
pub(crate) async fn majority_killed(harness: &mut Harness, round: usize) -> anyhow::Result<()> {
    harness.wait_for_accepted(sizes::current().between).await?;
    let hubs = harness.cluster.nodes.len();
    let alone = round % hubs;
    for hub in (0..hubs).filter(|hub| *hub != alone) {
        harness.cluster.kill(hub).await?;
    }
    assert_works_without_quorum(harness, alone).await?;
    harness.cluster.kill(alone).await?;
    harness.cluster.restart(alone).await?;
    assert_works_without_quorum(harness, alone).await?;
    for hub in (0..hubs).filter(|hub| *hub != alone) {
        harness.cluster.nodes.get_mut(hub).context("no such hub")?.launch(&[])?;
    }
    for hub in (0..hubs).filter(|hub| *hub != alone) {
        harness.cluster.nodes.get_mut(hub).context("no such hub")?.wait_until_listening().await?;
    }
    harness.works().await?;
    harness.record_fault(format!("hub {alone} had no quorum, and none after a restart"));
    Ok(())
}

async fn assert_works_without_quorum(harness: &Harness, hub: usize) -> anyhow::Result<()> {
    wait::until("no leader is known", Duration::from_secs(60), async || {
        let leader = harness.cluster.view(hub).await?.groups.control.leader;
        anyhow::ensure!(leader.is_none(), "{leader:?} leads");
        Ok(Some(()))
    })
    .await?;
    harness.works_at(hub).await?;
    harness.wait_for_accepted(MESSAGES_DURING_FAULT).await?;
    let leader = harness.cluster.view(hub).await?.groups.control.leader;
    anyhow::ensure!(leader.is_none(), "there was a quorum: {leader:?} leads");
    Ok(())
}
