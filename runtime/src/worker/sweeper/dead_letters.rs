//! How long dead letters are kept. A round first drops those that are too old. Then it adds up the others from the newest on:
//! where they pass the limit, all older ones go.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hub_core::control::{Formats, State};
use hub_core::current::Current;
use hub_core::id::{MessageId, ServiceName};
use hub_core::port::{DeadLetterLimits, StoreError, Surplus};
use hub_core::time::Timestamp;
use prometheus::{IntCounterVec, Opts};

use super::{BREATH, Ports, SWEEP};
use crate::lifecycle::Tokens;

/// The pause between two rounds.
const EVERY: Duration = Duration::from_secs(60);
/// The pause is at least this many times as long as the round worked.
const REST: u32 = 100;
/// How many dead letters are added up at a time.
const ADDED: u32 = 5_000;
/// Earlier versions kept dead letters forever. After an upgrade nothing is dropped for this long, so that operators can decide.
const GRACE: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How many services a log line names.
const NAMED: usize = 10;

/// The next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Drop those that are too old.
    Old,
    /// Add up those before this one. All newer ones together have this many bytes.
    Add(Option<MessageId>, u64),
    /// Drop this one and those that were accepted before it.
    UpTo(MessageId),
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
            Err(error) => {
                tracing::debug!(%error, "old dead letters could not be dropped; trying again");
                self.tell();
            }
        }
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
        match self.step {
            Step::Old => {
                if let Some(age) = age
                    && self.drop_some(ports, Surplus::Older(age), most).await?
                {
                    return Ok(false);
                }
                self.step = Step::Add(None, 0);
                Ok(limit.is_none())
            }
            Step::Add(before, mut sum) => {
                let Some(limit) = limit else { return Ok(true) };
                let sizes = ports.store.dead_letter_sizes(before, ADDED).await?;
                for (id, bytes) in &sizes {
                    sum = sum.saturating_add(*bytes);
                    if sum > limit {
                        self.step = Step::UpTo(*id);
                        return Ok(false);
                    }
                }
                self.step = Step::Add(sizes.last().map(|(id, _)| *id), sum);
                Ok(sizes.len() < ADDED as usize)
            }
            Step::UpTo(id) => Ok(!self.drop_some(ports, Surplus::UpTo(id), most).await?),
        }
    }

    /// Drops one batch. Returns whether there may be more.
    async fn drop_some(&mut self, ports: &Ports, surplus: Surplus, most: u32) -> Result<bool, StoreError> {
        self.exceeded = match surplus {
            Surplus::Older(_) => "age",
            Surplus::UpTo(_) => "bytes",
        };
        let deadline: Instant = ports.clock.instant() + SWEEP;
        let dropped = ports.store.drop_dead_letters(surplus, most, deadline).await?;
        let count: u64 = dropped.iter().map(|(_, count)| count).sum();
        self.dropped.with_label_values(&[self.exceeded]).inc_by(count);
        for (service, count) in dropped.into_iter().filter(|(_, count)| *count > 0) {
            *self.untold.entry(service).or_default() += count;
        }
        let more = count >= u64::from(most.max(1));
        if !more {
            self.tell();
        }
        Ok(more)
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
        let (limit, services) = (self.exceeded, names.join(", "));
        tracing::warn!(count, limit, services, "old dead letters were dropped");
    }
}

#[cfg(test)]
mod tests;
