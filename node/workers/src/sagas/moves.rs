//! Carries out the current move of a saga: sends its message, watches it, and reports its end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::control::{Command, SagaCommand};
use hub_core::port::{AcceptMode, CancelOutcome, StoreError};
use hub_core::reloadable::Reloadable;
use hub_core::saga::{Instruction, Outcome, Report, Saga};
use tokio::sync::Semaphore;

use super::observer::Observer;
use crate::driver::{Ports, RETRY_BACKOFF, StepError};
use crate::failure_log::log_failure;
use crate::markers::Markers;
use crate::watcher::{Until, Watcher};

/// Most messages that are being stored at a time. A new leader has work for every open saga, and must not
/// crowd out the senders.
const MAX_CONCURRENT_SENDS: usize = 256;
/// The same for cancellations and discards. With PostgreSQL, each of them takes a connection.
const MAX_CONCURRENT_COMMANDS: usize = 4;

pub(super) struct MoveRunner {
    ports: Ports,
    watcher: Arc<Watcher>,
    retention: Reloadable<Duration>,
    markers: Markers,
    pub(super) observer: Observer,
    sends: Semaphore,
    commands: Semaphore,
}

impl MoveRunner {
    pub(super) fn new(
        ports: Ports,
        watcher: Arc<Watcher>,
        retention: Reloadable<Duration>,
        markers: Markers,
    ) -> Self {
        Self {
            observer: Observer::new(ports.clone(), markers.clone()),
            sends: Semaphore::new(MAX_CONCURRENT_SENDS),
            commands: Semaphore::new(MAX_CONCURRENT_COMMANDS),
            ports,
            watcher,
            retention,
            markers,
        }
    }

    pub(super) async fn run(self: Arc<Self>, saga: Arc<Saga>) {
        self.ports.await_copy().await;

        // Most moves are new, so the first instruction needs no read.
        let mut first = saga.is_active().then_some(Instruction::Send);
        let mut backoff = RETRY_BACKOFF;
        while let Err(error) = self.follow(&saga, first.take()).await {
            log_failure!(saga = %saga.id, %error, "could not drive a saga; trying again");
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Follows the saga's instructions until the move is over.
    async fn follow(&self, saga: &Saga, mut next: Option<Instruction>) -> Result<(), StepError> {
        let Ports { store, .. } = &self.ports;
        let message = saga.current.message;
        let mut release_poll = RETRY_BACKOFF;
        loop {
            let instruction = match next.take() {
                Some(instruction) => instruction,
                None => self.read_instruction(saga).await?,
            };
            match instruction {
                Instruction::Send => next = self.send(saga).await?,
                Instruction::AwaitEnd => self.watcher.wait(message, Until::EndedOrMissing).await,
                Instruction::AwaitReplay => self.watcher.wait(message, Until::NoDeadLetter).await,
                Instruction::AwaitRelease => tokio::time::sleep(release_poll.next_delay()).await,
                // If a claim or a replay came first, the next read shows it.
                Instruction::Cancel => {
                    self.limited(&self.commands, |deadline| store.cancel(message, deadline)).await?;
                }
                Instruction::Withdraw => {
                    let outcome = self
                        .limited(&self.commands, |deadline| store.cancel_untried(message, deadline))
                        .await?;
                    hub_failpoint::hit("saga_withdrawn");
                    // A claim that was released leaves no attempt for the next read to find.
                    let is_tried = matches!(outcome, CancelOutcome::Conflict(status) if status.is_open());
                    next = is_tried.then_some(Instruction::RefuseAbort);
                }
                Instruction::RefuseAbort => {
                    return self
                        .ports
                        .propose(Command::Saga(SagaCommand::RefuseAbort { id: saga.id, message }))
                        .await;
                }
                Instruction::Discard => {
                    self.limited(&self.commands, |deadline| store.discard(message, deadline)).await?;
                    hub_failpoint::hit("saga_discarded");
                }
                Instruction::Report(report) => {
                    hub_failpoint::hit("saga_observed");
                    return self
                        .ports
                        .propose(Command::Saga(SagaCommand::Advance { id: saga.id, message, report }))
                        .await;
                }
                Instruction::Stop => return Ok(()),
            }
        }
    }

    /// Returns the next instruction if that is known without a read.
    async fn send(&self, saga: &Saga) -> Result<Option<Instruction>, StoreError> {
        let ports = &self.ports;
        let formats = ports.control_state.borrow().formats;
        let message = saga
            .step()
            .and_then(|step| saga.message(ports.clock.now(), ports.max_age(&step.target), formats));
        let message = message
            .ok_or_else(|| StoreError::Corrupt(format!("saga {} has a move without a step", saga.id)))?;
        hub_failpoint::hit("saga_moved");
        let result =
            self.limited(&self.sends, |deadline| ports.send(message, AcceptMode::Always, deadline)).await?;
        hub_failpoint::hit("saga_sent");
        Ok(match result {
            Ok(_) => (!saga.is_aborting() && !saga.is_abort_pending).then_some(Instruction::AwaitEnd),
            Err(refusal) => Some(Instruction::Report(Report {
                error: Some(refusal.to_string().into()),
                ..Outcome::Failed.into()
            })),
        })
    }

    async fn read_instruction(&self, saga: &Saga) -> Result<Instruction, StepError> {
        let Ports { control_state, control, .. } = &self.ports;
        let instruction = self.instruction_from_store(saga).await?;

        if matches!(instruction, Instruction::Report(_)) && self.markers.is_active() {
            // The saga goes on only from an end that the database cannot lose unnoticed. The second read
            // shows a failover between the first one and the marker.
            self.markers.record().await?;
            if self.instruction_from_store(saga).await? != instruction {
                return Err(StoreError::Unknown("the end of the message has changed".to_owned()).into());
            }
        }

        if instruction == Instruction::Send {
            // The message is missing. Another leader may have finished this move long ago.
            control.read_barrier(self.ports.deadline()).await?;
            if control_state.borrow().sagas.get(saga.id).is_none_or(|current| **current != *saga) {
                return Ok(Instruction::Stop);
            }
        }
        Ok(instruction)
    }

    async fn instruction_from_store(&self, saga: &Saga) -> Result<Instruction, StoreError> {
        let message = self.observer.observe(saga.current.message).await?;
        Ok(saga.instruction(message, self.ports.clock.now(), *self.retention.get()))
    }

    /// Calls the store when it is this task's turn. The wait counts towards the deadline, so no call acts on
    /// an old decision.
    async fn limited<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        permits: &Semaphore,
        call: impl FnOnce(Instant) -> F,
    ) -> Result<T, StoreError> {
        let deadline = self.ports.deadline();
        let Ok(Ok(_permit)) = tokio::time::timeout_at(deadline.into(), permits.acquire()).await else {
            return Err(StoreError::Overloaded);
        };
        call(deadline).await
    }
}
