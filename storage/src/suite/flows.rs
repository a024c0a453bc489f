//! Which flow gets the next message: turns, the limit of a tenant, pauses and probes.

use std::ops::Range;
use std::time::Duration;

use hub_core::delivery::SettleOutcome;
use hub_core::fairness::{FlowRules, TenantKey};
use hub_core::message::{AttemptOutcome, DeadReason, HoldKind, NewMessage};
use hub_core::port::{AcceptMode, Claimed, Clock, HoldResolution};

use super::fairness::of_tenant;
use super::fixtures::{LEASE, service};
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

const DELAY: Duration = Duration::from_secs(2);

/// How messages leave the queue.
#[derive(Clone, Copy, Debug)]
enum Mode {
    Push,
    Pull,
}

impl Harness {
    async fn send_for(&self, tenant: &str, numbers: Range<u64>) -> CaseResult {
        let messages = numbers.map(|number| of_tenant(self, number, tenant)).collect::<Result<_, _>>()?;
        let results = self.accept_all(messages, AcceptMode::Each).await?;
        ensure!(results.iter().all(Result::is_ok), "refused: {results:?}");
        Ok(())
    }

    async fn lease_by(&self, mode: Mode, count: u32) -> Result<Vec<Claimed>, Failure> {
        match mode {
            Mode::Push => self.claim("target", count).await,
            Mode::Pull => self.take("target", count).await,
        }
    }

    /// Asks for ten messages at a time until it has `count`. Some flows are known only after a listing.
    async fn lease_at_least(&self, mode: Mode, count: usize) -> Result<Vec<Claimed>, Failure> {
        let deadline = self.deadline();
        let mut leased = self.lease_by(mode, 10).await?;
        while leased.len() < count {
            ensure!(self.clock.instant() < deadline, "{mode:?} got only {:?}", tenants(&leased));
            tokio::time::sleep(Duration::from_millis(50)).await;
            leased.extend(self.lease_by(mode, 10).await?);
        }
        Ok(leased)
    }

    async fn probe(&self, paused_tenant: Option<&str>) -> Result<Vec<Claimed>, Failure> {
        let (target, tenant) = (service("target")?, paused_tenant.map(TenantKey::new));
        Ok(Vec::from_iter(self.queue.claim_untried(&target, tenant, LEASE, self.deadline()).await?))
    }

    fn limit_tenants(&self, limit: u32) {
        self.slots.set_flow_rules(FlowRules { tenant_limit: Some(limit), ..FlowRules::default() });
    }

    fn pause(&self, tenant: &str) {
        let paused = [TenantKey::new(tenant)].into_iter().collect();
        self.slots.set_flow_rules(FlowRules { paused, tenant_limit: None });
    }
}

/// Sorted, with `-` for a message without a tenant.
fn tenants(leased: &[Claimed]) -> Vec<String> {
    let mut tenants: Vec<_> =
        leased.iter().map(|one| one.message.tenant().unwrap_or("-").to_owned()).collect();
    tenants.sort_unstable();
    tenants
}

pub(super) async fn the_tenant_with_the_fewest_leases_gets_the_next_message(harness: &Harness) -> CaseResult {
    harness.send_for("flood", 0..20).await?;
    ensure_eq!(tenants(&harness.take("target", 3).await?), ["flood"; 3], "while it is alone");

    harness.send_for("a", 20..25).await?;
    harness.send_for("b", 25..30).await?;

    ensure_eq!(tenants(&harness.take("target", 4).await?), ["a", "a", "b", "b"], "up to two each");
    ensure_eq!(tenants(&harness.take("target", 5).await?), ["a", "a", "b", "b", "flood"], "up to four each");
    Ok(())
}

async fn keeps_tenants_to_their_limit(harness: &Harness, mode: Mode) -> CaseResult {
    harness.limit_tenants(2);
    harness.send_for("flood", 0..8).await?;
    harness.accept(NewMessage { sender: service("other")?, ..of_tenant(harness, 8, "flood")? }).await?;
    harness.send_for("small", 9..10).await?;
    harness.send(10..13, "target").await?;

    let leased = harness.lease_at_least(mode, 6).await?;
    ensure_eq!(tenants(&leased), ["-", "-", "-", "flood", "flood", "small"], "over both senders");
    ensure!(harness.lease_by(mode, 10).await?.is_empty(), "the tenant is at its limit");
    let leases = harness.store.count_claims(&service("target")?).await?;
    ensure_eq!(leases.of_tenant(TenantKey::new("flood")), 2, "the counted leases");

    for one in leased.iter().filter(|one| one.message.tenant() == Some("flood")).take(1) {
        harness.ack(one.message.id).await?;
    }
    ensure_eq!(tenants(&harness.lease_at_least(mode, 1).await?), ["flood"], "after one has ended");

    harness.advance(LEASE * 2).await?;
    harness.expire_leases().await?;
    let again = harness.lease_at_least(mode, 6).await?;
    ensure_eq!(tenants(&again), tenants(&leased), "after the leases have expired");
    Ok(())
}

pub(super) async fn claims_keep_tenants_to_their_limit(harness: &Harness) -> CaseResult {
    keeps_tenants_to_their_limit(harness, Mode::Push).await
}

pub(super) async fn takes_keep_tenants_to_their_limit(harness: &Harness) -> CaseResult {
    keeps_tenants_to_their_limit(harness, Mode::Pull).await
}

pub(super) async fn a_message_keeps_its_tenant_however_it_becomes_due(harness: &Harness) -> CaseResult {
    harness.limit_tenants(1);
    harness.send_for("a", 0..1).await?;
    for first in harness.lease_at_least(Mode::Push, 1).await? {
        harness
            .settle(&first.claim, SettleOutcome::Dead(DeadReason::Rejected), AttemptOutcome::Rejected)
            .await?;
        harness.store.replay(first.message.id, harness.deadline()).await?;
    }
    for replayed in harness.lease_at_least(Mode::Push, 1).await? {
        ensure_eq!(replayed.flow.tenant(), Some(TenantKey::new("a")), "the tenant after a replay");
        let retry = SettleOutcome::RetryAt { at: harness.now().plus(DELAY), counted: true };
        harness.settle(&replayed.claim, retry, AttemptOutcome::Failed).await?;
    }

    let due = harness.now().plus(DELAY);
    harness.accept(NewMessage { deliver_at: Some(due), ..of_tenant(harness, 1, "a")? }).await?;
    for number in [2, 3] {
        harness
            .accept(NewMessage { ordering_key: Some("key".into()), ..of_tenant(harness, number, "a")? })
            .await?;
    }
    let hold = Some(HoldKind::Sender { path: "/check".into(), check_at: due.plus(LEASE) });
    let held = harness.accept(NewMessage { hold, ..of_tenant(harness, 4, "a")? }).await?.id;
    harness.transactions.end_hold(vec![(held, HoldResolution::Release)], harness.deadline()).await?;
    harness.advance(DELAY).await?;

    // One that had lost its tenant would be exempt from the limit, and come together with another.
    for _ in 0..5 {
        let leased = harness.lease_at_least(Mode::Push, 1).await?;
        let flows: Vec<_> = leased.iter().map(|one| one.flow.tenant()).collect();
        ensure_eq!(flows, [Some(TenantKey::new("a"))], "one message at a time");
        harness.deliver(&leased[0]).await?;
    }
    Ok(())
}

pub(super) async fn a_paused_tenant_gets_only_trials(harness: &Harness) -> CaseResult {
    harness.pause("down");
    harness.slots.grant(&service("target")?, 1);
    harness.send_for("down", 0..5).await?;
    ensure_eq!(harness.slots.free(&service("target")?), 1, "free slots after the acceptance");

    harness.send_for("up", 5..8).await?;
    let others = harness.lease_at_least(Mode::Push, 2).await?;
    ensure!(tenants(&others).iter().all(|tenant| tenant == "up"), "claimed: {:?}", tenants(&others));
    ensure!(harness.probe(None).await?.is_empty(), "no probe of the service is the paused tenant's");
    ensure_eq!(tenants(&harness.probe(Some("down")).await?), ["down"], "the trial");

    harness.slots.set_flow_rules(FlowRules::default());
    ensure_eq!(tenants(&harness.lease_at_least(Mode::Push, 4).await?), ["down"; 4], "after the pause");
    Ok(())
}

pub(super) async fn probes_take_the_flows_in_turn(harness: &Harness) -> CaseResult {
    harness.send_for("small", 0..2).await?;
    harness.advance(Duration::from_millis(10)).await?;
    harness.send_for("flood", 2..12).await?;

    let mut probes = harness.probe(None).await?;
    probes.extend(harness.probe(None).await?);

    ensure_eq!(tenants(&probes), ["flood", "small"], "two probes");
    Ok(())
}
