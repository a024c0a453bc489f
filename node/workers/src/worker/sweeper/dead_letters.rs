//! How long dead letters are kept. A round first drops those that are too old. Then it adds up the others:
//! while they exceed the limit, the service with the most bytes loses its oldest.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::message::DeadLetterBudget;
use hub_core::port::{DeadLetterLimits, RetentionCutoff, StoreError};
use hub_core::reloadable::Reloadable;
use hub_core::time::Timestamp;
use prometheus::{IntCounterVec, Opts};

use super::{BATCH_DELAY, Ports, SWEEP_TIMEOUT};
use crate::lifecycle::ShutdownTokens;

/// The interval between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(60);
/// The interval is at least this many times as long as the round worked.
const IDLE_FACTOR: u32 = 100;
/// How many dead letters of a service are added up at a time: at most, and at least.
const MAX_PAGE_SIZE: u32 = 5_000;
const MIN_PAGE_SIZE: u32 = 100;
/// How many sizes the pages of all services hold together, unless there are very many services.
const SIZES_IN_MEMORY: usize = 100_000;
/// Earlier versions kept dead letters forever. After an upgrade nothing is dropped for this long, so that
/// operators can decide.
const UPGRADE_GRACE_PERIOD: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How many services a log line names.
const MAX_LOGGED_SERVICES: usize = 10;

/// The next step.
#[derive(Debug)]
enum Step {
    /// Drop those that are too old.
    DropExpired,
    /// Add up the next page, of this size.
    SumSizes(DeadLetterBudget, u32),
    /// Drop those that exceed the limit on bytes.
    DropExcess(VecDeque<RetentionCutoff>),
}

/// Whether the limits apply yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Enforcement {
    /// They do.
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
    limits: Reloadable<DeadLetterLimits>,
    step: Step,
    /// How long this round has added up sizes.
    worked: Duration,
    /// Dropped since the last log line, by service.
    unlogged: BTreeMap<ServiceName, u64>,
    /// The limit that they exceeded.
    exceeded: &'static str,
    announced: Option<Timestamp>,
    dropped: IntCounterVec,
}

impl DeadLetterRetention {
    pub(super) fn new(
        limits: Reloadable<DeadLetterLimits>,
        metrics: &prometheus::Registry,
    ) -> prometheus::Result<Self> {
        let about = "Dead letters deleted, by the limit that they exceeded: age or bytes";
        let dropped = IntCounterVec::new(Opts::new("hub_dead_letters_dropped_total", about), &["limit"])?;
        metrics.register(Box::new(dropped.clone()))?;
        // Shown from the start, at zero.
        for limit in ["age", "bytes"] {
            dropped.get_metric_with_label_values(&[limit])?;
        }
        Ok(Self {
            limits,
            step: Step::DropExpired,
            worked: Duration::ZERO,
            unlogged: BTreeMap::new(),
            exceeded: "",
            announced: None,
            dropped,
        })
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

    /// Takes one step, and returns when to take the next.
    async fn tick(&mut self, ports: &Ports, batch_size: u32) -> Duration {
        if !ports.is_in_charge() || !self.is_enforced(ports) {
            self.step = Step::DropExpired;
            return ROUND_INTERVAL;
        }
        let started = ports.clock.instant();
        let is_summing = matches!(self.step, Step::SumSizes(..));
        let is_over = self.take_step(ports, batch_size).await;
        // The time spent dropping does not lengthen the interval: meanwhile, more could die than were
        // dropped.
        if is_summing {
            self.worked += ports.clock.instant().saturating_duration_since(started);
        }
        match is_over {
            Ok(false) => return BATCH_DELAY,
            Ok(true) => {}
            // This ends the round, so the warning comes at most once in `ROUND_INTERVAL`.
            Err(error) => tracing::warn!(%error, "old dead letters could not be dropped; trying again"),
        }
        self.log_dropped();
        self.step = Step::DropExpired;
        ROUND_INTERVAL.max(std::mem::take(&mut self.worked) * IDLE_FACTOR)
    }

    fn is_enforced(&mut self, ports: &Ports) -> bool {
        match enforcement(&ports.registry.borrow(), ports.clock.now()) {
            Enforcement::Now => true,
            Enforcement::Later => false,
            Enforcement::At(at) => {
                if *self.limits.get() != DeadLetterLimits::default() && self.announced.replace(at) != Some(at)
                {
                    tracing::warn!(
                        from = %at,
                        "old dead letters will be dropped; to keep them, set `messages.dead_letter_retention` and \
                         `messages.dead_letter_bytes` to 0"
                    );
                }
                false
            }
        }
    }

    /// Returns whether the round is over.
    async fn take_step(&mut self, ports: &Ports, batch_size: u32) -> Result<bool, StoreError> {
        let DeadLetterLimits { age, bytes: limit } = *self.limits.get();
        self.step = match std::mem::replace(&mut self.step, Step::DropExpired) {
            Step::DropExpired => {
                if let Some(age) = age
                    && self.drop_batch(ports, RetentionCutoff::OlderThan(age), batch_size).await?
                {
                    return Ok(false);
                }
                self.log_dropped();
                let Some(limit) = limit else { return Ok(true) };
                let mut backlogs = ports.store.backlogs().await?;
                backlogs.retain(|(_, backlog)| backlog.dead_letters > 0);
                let share = u32::try_from(SIZES_IN_MEMORY / backlogs.len().max(1)).unwrap_or(MAX_PAGE_SIZE);
                let budget = DeadLetterBudget::new(limit, backlogs.into_iter().map(|(target, _)| target));
                Step::SumSizes(budget, share.clamp(MIN_PAGE_SIZE, MAX_PAGE_SIZE))
            }
            // An operator has lifted the limit meanwhile.
            Step::SumSizes(..) | Step::DropExcess(_) if limit.is_none() => return Ok(true),
            Step::SumSizes(mut budget, page_size) => match budget.next_page() {
                Some((target, before)) => {
                    let sizes = ports.store.dead_letter_sizes(target, before, page_size).await?;
                    budget.add_page(sizes, page_size);
                    Step::SumSizes(budget, page_size)
                }
                None => Step::DropExcess(budget.cutoffs().into()),
            },
            Step::DropExcess(mut cutoffs) => {
                let Some(cutoff) = cutoffs.front().cloned() else { return Ok(true) };
                if !self.drop_batch(ports, cutoff, batch_size).await? {
                    cutoffs.pop_front();
                }
                Step::DropExcess(cutoffs)
            }
        };
        Ok(false)
    }

    /// Drops one batch. Returns whether there may be more.
    async fn drop_batch(
        &mut self,
        ports: &Ports,
        cutoff: RetentionCutoff,
        batch_size: u32,
    ) -> Result<bool, StoreError> {
        self.exceeded = match cutoff {
            RetentionCutoff::OlderThan(_) => "age",
            RetentionCutoff::UpTo(..) => "bytes",
        };
        let deadline: Instant = ports.clock.instant() + SWEEP_TIMEOUT;
        let dropped = ports.store.drop_dead_letters(cutoff, batch_size, deadline).await?;
        let count: u64 = dropped.iter().map(|(_, count)| count).sum();
        self.dropped.with_label_values(&[self.exceeded]).inc_by(count);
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
        let limit = self.exceeded;
        let services = names.join(", ");
        tracing::warn!(count, limit, services, "old dead letters were dropped");
    }
}

#[cfg(test)]
mod tests;
