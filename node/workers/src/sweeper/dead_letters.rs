//! Drops the dead letters that are too old. Nothing else deletes one: their limit on bytes refuses new
//! messages instead.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::port::StoreError;
use hub_core::reloadable::Reloadable;
use hub_core::time::Timestamp;
use prometheus::{IntCounter, register_int_counter_vec_with_registry};

use super::{BATCH_DELAY, Ports, SWEEP_TIMEOUT};
use crate::lifecycle::ShutdownTokens;

/// The interval between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(60);
/// Earlier versions kept dead letters forever. After an upgrade nothing is dropped for this long, so that
/// operators can decide.
const UPGRADE_GRACE_PERIOD: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How many services a log line names.
const MAX_LOGGED_SERVICES: usize = 10;

/// Whether the retention applies yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Enforcement {
    /// It does.
    Now,
    /// From then on.
    At(Timestamp),
    /// Not before the upgrade is finished, or a restored cluster is resumed.
    Later,
}

fn enforcement(state: &State, now: Timestamp) -> Enforcement {
    if state.keeps_dead_letters || state.restore_hold.is_some() {
        return Enforcement::Later;
    }
    let at = state.upgraded_at.map(|upgraded| upgraded.plus(UPGRADE_GRACE_PERIOD));
    at.filter(|at| *at > now).map_or(Enforcement::Now, Enforcement::At)
}

/// Drops dead letters that are no longer kept.
pub(super) struct DeadLetterRetention {
    retention: Reloadable<Option<Duration>>,
    /// Dropped since the last log line, by service.
    unlogged: BTreeMap<ServiceName, u64>,
    announced: Option<Timestamp>,
    dropped: IntCounter,
}

impl DeadLetterRetention {
    pub(super) fn new(
        retention: Reloadable<Option<Duration>>,
        metrics: &prometheus::Registry,
    ) -> prometheus::Result<Self> {
        let by_limit = register_int_counter_vec_with_registry!(
            "hub_dead_letters_dropped_total",
            "Dead letters deleted, by the limit that they exceeded: age",
            &["limit"],
            metrics
        )?;
        let dropped = by_limit.get_metric_with_label_values(&["age"])?;
        Ok(Self { retention, unlogged: BTreeMap::new(), announced: None, dropped })
    }

    /// Runs until `tokens.soft` is cancelled. A batch that is cut off is complete or did not happen.
    pub(super) async fn run(mut self, ports: &Ports, batch_size: u32, tokens: &ShutdownTokens) {
        let mut delay = ROUND_INTERVAL;
        loop {
            let work = async {
                tokio::time::sleep(delay).await;
                self.tick(ports, batch_size).await
            };
            tokio::select! {
                () = tokens.soft.cancelled() => break,
                next = work => delay = next,
            }
        }
        self.log_dropped();
    }

    /// Drops one batch, and returns when to drop the next.
    async fn tick(&mut self, ports: &Ports, batch_size: u32) -> Duration {
        let retention = *self.retention.get();
        if let Some(age) = retention
            && ports.is_in_charge()
            && self.is_enforced(ports)
        {
            match self.drop_batch(ports, age, batch_size).await {
                Ok(true) => return BATCH_DELAY,
                Ok(false) => {}
                // This ends the round, so the warning comes at most once in `ROUND_INTERVAL`.
                Err(error) => tracing::warn!(%error, "old dead letters could not be dropped; trying again"),
            }
        }
        self.log_dropped();
        ROUND_INTERVAL
    }

    fn is_enforced(&mut self, ports: &Ports) -> bool {
        match enforcement(&ports.control_state.borrow(), ports.clock.now()) {
            Enforcement::Now => true,
            Enforcement::Later => false,
            Enforcement::At(at) => {
                if self.announced.replace(at) != Some(at) {
                    tracing::warn!(
                        from = %at,
                        "old dead letters will be dropped; to keep them, set `messages.dead_letter_retention` to 0"
                    );
                }
                false
            }
        }
    }

    /// Returns whether there may be more.
    async fn drop_batch(
        &mut self,
        ports: &Ports,
        age: Duration,
        batch_size: u32,
    ) -> Result<bool, StoreError> {
        let deadline = ports.clock.instant() + SWEEP_TIMEOUT;
        let dropped = ports.store.drop_dead_letters(age, batch_size, deadline).await?;
        let count: u64 = dropped.iter().map(|(_, count)| count).sum();
        self.dropped.inc_by(count);
        for (service, count) in dropped.into_iter().filter(|(_, count)| *count > 0) {
            *self.unlogged.entry(service).or_default() += count;
        }
        Ok(count >= u64::from(batch_size.max(1)))
    }

    /// Logs how many were dropped, in one line.
    fn log_dropped(&mut self) {
        let unlogged = std::mem::take(&mut self.unlogged);
        if unlogged.is_empty() {
            return;
        }
        let count: u64 = unlogged.values().sum();
        let mut services: Vec<_> = unlogged.into_iter().collect();
        services.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let others = services.len().saturating_sub(MAX_LOGGED_SERVICES);
        let mut names: Vec<_> = services
            .iter()
            .take(MAX_LOGGED_SERVICES)
            .map(|(service, count)| format!("{service}: {count}"))
            .collect();
        names.extend((others > 0).then(|| format!("{others} more")));
        let services = names.join(", ");
        tracing::warn!(count, services, "old dead letters were dropped");
    }
}

#[cfg(test)]
mod tests;
