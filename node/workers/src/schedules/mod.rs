//! Drives schedules on the leader of `control`: records each run when it is due, and sends what is recorded.

mod metrics;
mod rate_limit;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::backlog::BACKLOG_FULL_ERROR;
use hub_core::control::{Command, ScheduleCommand};
use hub_core::message::{DeadReason, Status};
use hub_core::port::{AcceptMode, Consistency, StoreError};
use hub_core::schedule::{Due, Firing, Overlap, Schedule, Skip, SkipReason, Timetable};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use self::metrics::Metrics;
pub use self::rate_limit::RunLimiter;
use super::dead_letter_log::{self, DeadLetterEvent};
use super::driver::{Ports, StepError, retry};
use crate::lifecycle::{ShutdownTokens, Worker};

/// A timer reads the date again after this long, because the date can be corrected meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(10);
/// How many of a schedule's newest runs are searched for an open one.
const OVERLAP_WINDOW: u32 = 100;

/// Drives schedules while this node leads.
pub struct ScheduleDriver {
    ports: Arc<Ports>,
    limiter: Arc<RunLimiter>,
    metrics: Metrics,
}

impl ScheduleDriver {
    /// Creates the driver.
    ///
    /// # Errors
    /// Its metrics are registered already.
    pub fn new(
        ports: Ports,
        limiter: RunLimiter,
        registry: &prometheus::Registry,
    ) -> Result<Self, prometheus::Error> {
        Ok(Self {
            metrics: Metrics::register(registry, ports.control_state.clone())?,
            ports: Arc::new(ports),
            limiter: Arc::new(limiter),
        })
    }

    async fn lead(&self, tokens: &ShutdownTokens) {
        let ports = &self.ports;
        let (dead, dead_letters) = unbounded_channel();
        tokio::select! {
            biased;
            () = ports.for_each_change(|before, after| self.metrics.record_changes(before, after)) => {}
            () = ports.for_each_entry(|state| &state.schedules, |schedule| run_timer(Arc::clone(ports), Arc::clone(&self.limiter), schedule)) => {}
            () = ports.for_each_entry(|state| &state.firings, |firing| send(Arc::clone(ports), firing, dead.clone())) => {}
            () = dead_letter_log::log(dead_letters, tokens.soft.clone()) => {}
        }
    }
}

#[async_trait]
impl Worker for ScheduleDriver {
    /// Runs until `tokens.soft` is cancelled. The next leader sends what is recorded.
    async fn run(self, tokens: ShutdownTokens) {
        let leading = self.ports.while_leading(|state| state.restore_hold.is_some(), || self.lead(&tokens));
        tokens.soft.run_until_cancelled(leading).await;
    }
}

async fn run_timer(ports: Arc<Ports>, limiter: Arc<RunLimiter>, schedule: Arc<Schedule>) {
    if !schedule.is_ready() {
        return;
    }
    match schedule.definition.timing.timetable() {
        Ok(timetable) => {
            retry("record the run of a schedule", || record_next_run(&ports, &limiter, &schedule, &timetable))
                .await
        }
        Err(errors) => {
            tracing::error!(schedule = %schedule.name, ?errors, "a schedule does not fire while this node leads: upgrade the node")
        }
    }
}

/// Waits until the next run is due, and records it as fired or skipped.
async fn record_next_run(
    ports: &Ports,
    limiter: &RunLimiter,
    schedule: &Schedule,
    timetable: &Timetable,
) -> Result<(), StepError> {
    let (date, skip_reason) = loop {
        let now = ports.clock.moment().date;
        match schedule.due(timetable, now) {
            Due::Later(date) => tokio::time::sleep(date.since(now).min(MAX_SLEEP)).await,
            Due::Now(date) => break (date, skip_reason(ports, schedule).await?),
            Due::Missed(date) => break (date, Some(SkipReason::Missed)),
        }
    };
    let (name, revision) = (schedule.name.clone(), schedule.revision);
    let command = match skip_reason {
        Some(reason) => ScheduleCommand::Skip { name, revision, skip: Skip { date, reason } },
        None => {
            limiter.acquire(&schedule.definition.message).await;
            ScheduleCommand::Fire { name, revision, date }
        }
    };
    ports.propose(Command::Schedule(command)).await
}

async fn skip_reason(ports: &Ports, schedule: &Schedule) -> Result<Option<SkipReason>, StoreError> {
    let denial = ports.control_state.borrow().access.template_denial(&schedule.definition.message);
    if ports.stats.enforce(denial).is_err() {
        return Ok(Some(SkipReason::Denied));
    }

    Ok(would_overlap(ports, schedule).await?.then_some(SkipReason::Overlap))
}

/// Whether runs may not overlap, and one is open.
async fn would_overlap(ports: &Ports, schedule: &Schedule) -> Result<bool, StoreError> {
    if schedule.definition.overlap == Overlap::Allow {
        return Ok(false);
    }

    // This read also makes the node catch up, for the list.
    if let Some(run) = schedule.last_run {
        let summaries =
            ports.queue.statuses(&[run.message], Consistency::Linearizable, ports.deadline()).await?;
        if summaries.iter().flatten().any(|summary| summary.status.is_open()) {
            return Ok(true);
        }
    }

    // An earlier run can be open after a manual run, a replay, or a change of the schedule.
    let recent = ports.store.list(&schedule.run_filter(), None, OVERLAP_WINDOW).await?;
    let open = recent.items.iter().filter(|record| record.status.is_open());
    Ok(open.filter_map(|record| record.message.schedule()).any(|run| run.name == schedule.name))
}

async fn send(ports: Arc<Ports>, firing: Arc<Firing>, dead: UnboundedSender<DeadLetterEvent>) {
    let target = &firing.definition.message.target;
    let store = || async {
        let mut message = firing.to_message(ports.clock.moment(), ports.max_age(target));
        ports.control_state.borrow().apply_ordering(&mut message);
        if firing.definition.is_publication {
            ports.control_state.borrow().mark_publication(&mut message);
        }

        // Later messages of its key would pass a dead letter `backlog_full`.
        let is_strict = message.extras.as_ref().is_some_and(|extras| extras.strict);
        let mode = if is_strict { AcceptMode::Always } else { AcceptMode::DeadLetterIfFull };
        Ok(ports.send(message, mode, ports.deadline()).await?)
    };
    hub_failpoint::hit("schedule_fired");
    match retry("send the message of a schedule", store).await {
        Ok(accepted) if accepted.status == Status::DeadLetter => {
            let error = Some(BACKLOG_FULL_ERROR.into());
            // The receiver ends only together with this task.
            let _ = dead.send(DeadLetterEvent {
                service: target.clone(),
                reason: DeadReason::BacklogFull,
                count: 1,
                error,
            });
        }
        Ok(_) => {}
        Err(refusal) => {
            tracing::error!(schedule = %firing.schedule, %refusal, "a run of a schedule is lost: correct its message")
        }
    }
    hub_failpoint::hit("schedule_stored");
    let sent = Command::Schedule(ScheduleCommand::Sent { message: firing.message });
    retry("record that a run is sent", || ports.propose(sent.clone())).await;
}
