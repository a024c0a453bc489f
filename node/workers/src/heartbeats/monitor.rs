//! The loop on the leader: notices missing heartbeats, and reports changes to the cluster in batches.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, Reply};
use hub_core::id::NodeId;
use hub_core::port::{
    Clock, Committed, HealthPeers, IdSource, Leadership, ProposeError, Replicator, Submitted,
};
use prometheus::{
    IntCounter, IntGauge, register_int_counter_with_registry, register_int_gauge_with_registry,
};

use super::handle::Handle;
use super::table::HeartbeatTable;
use crate::lifecycle::{ShutdownTokens, Worker};
use crate::{StateReceiver, services_changed};

/// The minimum interval between two reports to the cluster; what gathers meanwhile is reported together.
const MIN_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Changes of the registry that follow each other faster than this are handled together.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// The poll interval if there is nothing to wait for.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The poll interval while an instance may have to be removed.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for a report to the cluster.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum changes in one command.
const MAX_BATCH_SIZE: usize = 1_000;

/// The ports of the manager and the handle.
pub struct Ports {
    pub node: NodeId,
    pub control_state: StateReceiver,
    /// Proposes changes, and names the leader.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// Passes heartbeats on to the leader.
    pub neighbours: Arc<dyn HealthPeers>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Request ids.
    pub ids: Arc<dyn IdSource>,
    /// Where metrics are registered.
    pub metrics: prometheus::Registry,
}

/// Tracks heartbeats while this node leads.
pub struct HeartbeatMonitor {
    handle: Handle,
    ports: Ports,
    tracked: IntGauge,
    removed: IntCounter,
}

impl Ports {
    /// Creates the manager, and the handle that accepts heartbeats.
    ///
    /// # Errors
    /// Its metrics are registered already.
    pub fn build(self) -> Result<(HeartbeatMonitor, Handle), prometheus::Error> {
        let handle = Handle::new(&self)?;
        let tracked = register_int_gauge_with_registry!(
            "hub_heartbeat_leases",
            "Instances whose heartbeats this node tracks",
            self.metrics
        )?;
        let removed = register_int_counter_with_registry!(
            "hub_instances_deregistered_total",
            "Instances that this node deregistered because they were critical for too long",
            self.metrics
        )?;
        Ok((HeartbeatMonitor { handle: handle.clone(), ports: self, tracked, removed }, handle))
    }
}

impl HeartbeatMonitor {
    async fn run_loop(&self) {
        loop {
            let seen = self.ports.control.leadership();
            if self.leads(seen) {
                let began = self.ports.clock.instant();
                *self.handle.shared().table.lock() = Some(HeartbeatTable::new(began));
                tokio::select! {
                    () = self.lead(seen.term) => {}
                    () = self.wait_until_deposed(seen) => {}
                }
                *self.handle.shared().table.lock() = None;
                self.tracked.set(0);
            } else {
                self.ports.control.leadership_changed(seen).await;
            }
        }
    }

    fn leads(&self, leadership: Leadership) -> bool {
        leadership.ready && leadership.leader == Some(self.ports.node)
    }

    /// Waits until the term or the leadership ends.
    async fn wait_until_deposed(&self, began: Leadership) {
        let mut seen = began;
        while self.leads(seen) && seen.term == began.term {
            seen = self.ports.control.leadership_changed(seen).await;
        }
    }

    async fn lead(&self, term: u64) {
        let mut control_state = self.ports.control_state.clone();
        let mut was_on_hold = false;
        loop {
            let state = control_state.borrow_and_update().clone();
            let now = self.ports.clock.instant();
            let on_hold = state.restore_hold.is_some();
            let next = {
                let mut table = self.handle.shared().table.lock();
                let Some(table) = table.as_mut() else { return };
                // Instances may not know this cluster yet: their time begins when it is resumed.
                if on_hold || was_on_hold {
                    *table = HeartbeatTable::new(now);
                }
                was_on_hold = on_hold;
                table.sync(&state, now);
                self.tracked.set(i64::try_from(table.len()).unwrap_or(i64::MAX));
                let removals = HeartbeatTable::may_remove(&state).then(|| now + REMOVAL_POLL_INTERVAL);
                [Some(now + IDLE_POLL_INTERVAL), table.next_expiry(), removals].into_iter().flatten().min()
            };
            if !on_hold && self.report(term, now).await {
                tokio::time::sleep(MIN_REPORT_INTERVAL).await;
                continue;
            }
            let due = next.unwrap_or(now).max(now + Duration::from_millis(1));
            let changed = async {
                tokio::time::sleep(DEBOUNCE).await;
                control_state.wait_for(|now| services_changed(&state, now)).await.is_ok()
            };
            tokio::select! {
                () = tokio::time::sleep_until(due.into()) => {}
                () = self.handle.shared().changed.notified() => {}
                true = changed => {}
            }
        }
    }

    /// Reports changes to the cluster, unless the term has ended: by then, another leader receives the
    /// heartbeats. Returns whether there were any changes.
    pub(super) async fn report(&self, term: u64, now: Instant) -> bool {
        let (changes, expired) = {
            let table = self.handle.shared().table.lock();
            let Some(table) = table.as_ref() else { return false };
            let state = self.ports.control_state.borrow();
            let expired = table.expired(&state, now, self.ports.clock.now(), MAX_BATCH_SIZE);
            (table.changes(now, MAX_BATCH_SIZE), expired)
        };
        let any = !changes.is_empty() || !expired.is_empty();
        if !changes.is_empty() {
            for change in &changes {
                tracing::info!(
                    service = %change.service, instance = %change.instance, health = ?change.health,
                    "the instance's health changed"
                );
            }
            self.propose(term, Command::SetHealth(changes)).await;
        }
        if !expired.is_empty() {
            for gone in &expired {
                tracing::info!(
                    service = %gone.service, instance = %gone.instance, since = %gone.since,
                    "critical for too long: the instance is removed"
                );
            }
            let count = self.propose(term, Command::RemoveExpired(expired)).await;
            self.removed.inc_by(count.into());
        }
        any
    }

    /// Returns how many changes took effect. The next check finds the others again.
    async fn propose(&self, term: u64, command: Command) -> u32 {
        let proposal = Submitted { request: self.ports.ids.request_id(), command };
        let deadline = self.ports.clock.instant() + PROPOSE_TIMEOUT;
        let results = self.ports.control.propose_in_term(term, vec![proposal], deadline).await;
        let none = || ProposeError::Unknown("no answer".to_owned());
        match results.and_then(|mut results| results.pop().ok_or_else(none)) {
            Ok(Committed { reply: Reply::Changed(count), .. }) => count,
            Ok(Committed { reply, .. }) => {
                tracing::warn!(?reply, "changes from heartbeats were not accepted; trying again");
                0
            }
            Err(error) => {
                tracing::warn!(%error, "changes from heartbeats could not be reported; trying again");
                0
            }
        }
    }
}

#[async_trait]
impl Worker for HeartbeatMonitor {
    /// Runs until `tokens.soft` is cancelled.
    async fn run(self, tokens: ShutdownTokens) {
        tokens.soft.run_until_cancelled(self.run_loop()).await;
        *self.handle.shared().table.lock() = None;
    }
}
