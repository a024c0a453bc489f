//! How long dead letters are kept. A round first drops those that are too old. Then it adds up the others: while they
//! exceed the limit, the service with the most bytes loses its oldest.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hub_core::control::{Formats, State};
use hub_core::current::Current;
use hub_core::id::ServiceName;
use hub_core::message::DeadLetterBudget;
use hub_core::port::{DeadLetterLimits, StoreError, Surplus};
use hub_core::time::Timestamp;
use prometheus::{IntCounterVec, Opts};

use super::{BREATH, Ports, SWEEP};
use crate::lifecycle::Tokens;

/// The pause between two rounds.
const EVERY: Duration = Duration::from_secs(60);
/// The pause is at least this many times as long as the round worked.
const REST: u32 = 100;
/// How many dead letters of a service are added up at a time: at most, and at least.
const ADDED: u32 = 5_000;
const MIN_ADDED: u32 = 100;
/// How many sizes the pages of all services hold together, unless there are very many services.
const SIZES_IN_MEMORY: usize = 100_000;
/// Earlier versions kept dead letters forever. After an upgrade nothing is dropped for this long, so that operators can decide.
const GRACE: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How many services a log line names.
const NAMED: usize = 10;

/// The next step.
#[derive(Debug)]
enum Step {
    /// Drop those that are too old.
    Old,
    /// Add up the next page, of this size.
    Add(DeadLetterBudget, u32),
    /// Drop those that exceed the limit on bytes.
    Drop(VecDeque<Surplus>),
}

/// Whether the limits apply yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Begin {
    /// They do.
    Now,
    /// From then on.
    At(Timestamp),
    /// Not before the upgrade is finished, or a restored cluster is resumed.
    Later,
}

fn begin(state: &State, now: Timestamp) -> Begin {
    if state.formats < Formats::V0_2 || state.standstill.is_some() {
        return Begin::Later;
    }
    let at = state.upgraded_at.map(|upgraded| upgraded.plus(GRACE));
    at.filter(|at| *at > now).map_or(Begin::Now, Begin::At)
}

/// Drops dead letters that are no longer kept.
pub(super) struct DeadLetters {
    limits: Current<DeadLetterLimits>,
    step: Step,
    /// How long this round has added up sizes.
    worked: Duration,
    /// Dropped since the last log line, by service.
    untold: BTreeMap<ServiceName, u64>,
    /// The limit that they exceeded.
    exceeded: &'static str,
    announced: Option<Timestamp>,
    dropped: IntCounterVec,
}

impl DeadLetters {
    pub(super) fn new(
        limits: Current<DeadLetterLimits>,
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
            step: Step::Old,
            worked: Duration::ZERO,
            untold: BTreeMap::new(),
            exceeded: "",
            announced: None,
            dropped,
        })
    }

    /// Runs until `tokens.soft` is cancelled. A batch that is cut off is complete or did not happen.
    pub(super) async fn run(mut self, ports: &Ports, most: u32, tokens: &Tokens) {
        let mut pause = EVERY;
        loop {
            let work = async {
                tokio::time::sleep(pause).await;
                self.go_on(ports, most).await
            };
            tokio::select! {
                () = tokens.soft.cancelled() => break,
                next = work => pause = next,
            }
        }
        self.tell();
    }

    /// Takes one step, and returns when to take the next.
    async fn go_on(&mut self, ports: &Ports, most: u32) -> Duration {
        if !ports.is_in_charge() || !self.may_begin(ports) {
            self.step = Step::Old;
            return EVERY;
        }
        let started = ports.clock.instant();
        let adds_up = matches!(self.step, Step::Add(..));
        let is_over = self.take_step(ports, most).await;
        // Do not rest after dropping letters: during the rest, more could die than were dropped.
        if adds_up {
            self.worked += ports.clock.instant().saturating_duration_since(started);
        }
        match is_over {
            Ok(false) => return BREATH,
            Ok(true) => {}
            Err(error) => tracing::debug!(%error, "old dead letters could not be dropped; trying again"),
        }
        self.tell();
        self.step = Step::Old;
        EVERY.max(std::mem::take(&mut self.worked) * REST)
    }

    fn may_begin(&mut self, ports: &Ports) -> bool {
        match begin(&ports.registry.borrow(), ports.clock.now()) {
            Begin::Now => true,
            Begin::Later => false,
            Begin::At(at) => {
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
    async fn take_step(&mut self, ports: &Ports, most: u32) -> Result<bool, StoreError> {
        let DeadLetterLimits { age, bytes: limit } = *self.limits.get();
        self.step = match std::mem::replace(&mut self.step, Step::Old) {
            Step::Old => {
                if let Some(age) = age
                    && self.drop_some(ports, Surplus::Older(age), most).await?
                {
                    return Ok(false);
                }
                self.tell();
                let Some(limit) = limit else { return Ok(true) };
                let mut backlogs = ports.store.backlogs().await?;
                backlogs.retain(|(_, backlog)| backlog.dead_letters > 0);
                let share = u32::try_from(SIZES_IN_MEMORY / backlogs.len().max(1)).unwrap_or(ADDED);
                let budget = DeadLetterBudget::new(limit, backlogs.into_iter().map(|(target, _)| target));
                Step::Add(budget, share.clamp(MIN_ADDED, ADDED))
            }
            // An operator has lifted the limit meanwhile.
            Step::Add(..) | Step::Drop(_) if limit.is_none() => return Ok(true),
            Step::Add(mut budget, page_size) => match budget.next_page() {
                Some((target, before)) => {
                    let sizes = ports.store.dead_letter_sizes(target, before, page_size).await?;
                    budget.add_page(sizes, page_size);
                    Step::Add(budget, page_size)
                }
                None => Step::Drop(budget.surplus().into()),
            },
            Step::Drop(mut surpluses) => {
                let Some(surplus) = surpluses.front().cloned() else { return Ok(true) };
                if !self.drop_some(ports, surplus, most).await? {
                    surpluses.pop_front();
                }
                Step::Drop(surpluses)
            }
        };
        Ok(false)
    }

    /// Drops one batch. Returns whether there may be more.
    async fn drop_some(&mut self, ports: &Ports, surplus: Surplus, most: u32) -> Result<bool, StoreError> {
        self.exceeded = match surplus {
            Surplus::Older(_) => "age",
            Surplus::UpTo(..) => "bytes",
        };
        let deadline: Instant = ports.clock.instant() + SWEEP;
        let dropped = ports.store.drop_dead_letters(surplus, most, deadline).await?;
        let count: u64 = dropped.iter().map(|(_, count)| count).sum();
        self.dropped.with_label_values(&[self.exceeded]).inc_by(count);
        for (service, count) in dropped.into_iter().filter(|(_, count)| *count > 0) {
            *self.untold.entry(service).or_default() += count;
        }
        Ok(count >= u64::from(most.max(1)))
    }

    /// Logs how many were dropped, in one line.
    fn tell(&mut self) {
        let untold = std::mem::take(&mut self.untold);
        if untold.is_empty() {
            return;
        }
        let count: u64 = untold.values().sum();
        let mut services: Vec<_> = untold.into_iter().collect();
        services.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let others = services.len().saturating_sub(NAMED);
        let mut names: Vec<_> =
            services.iter().take(NAMED).map(|(service, count)| format!("{service}: {count}")).collect();
        names.extend((others > 0).then(|| format!("{others} more")));
        let limit = self.exceeded;
        let services = names.join(", ");
        tracing::warn!(count, limit, services, "old dead letters were dropped");
    }
}

#[cfg(test)]
mod tests;
