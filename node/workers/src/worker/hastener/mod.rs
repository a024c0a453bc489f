//! The hastener: on the node that leads `control`, it makes planned retries due when their target is back.
//!
//! The replicated state says which services came back, so nothing depends on the process that noticed it: if the leader dies
//! before the retries are due, the next one does it. Doing it twice changes nothing.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, stream};
use hub_core::control::State;
use hub_core::port::{Clock, MessageStore, StoreError};
use tokio::sync::watch;

use self::plan::{Plan, Turn};
use crate::control_port::Seen;
use crate::lifecycle::{Tokens, Work};

/// How long one call to the store may take.
const CALL: Duration = Duration::from_secs(10);
/// Maximum messages in one call.
const AT_ONCE: u32 = 1_000;
/// Maximum calls in progress.
const CALLS: usize = 8;
/// The pause between two looks at the state, which changes hundreds of times a second under load, and between two calls for the
/// same service, so that others get their turn.
const BREATH: Duration = Duration::from_millis(20);
/// The pause after the store failed.
const AFTER_FAILURE: Duration = Duration::from_secs(2);
/// A new leader also handles services that came back up to this long ago, because its predecessor may not have done so.
const LOOK_BACK: Duration = Duration::from_secs(60);

/// The ports of the hastener.
pub struct Ports {
    /// The control state.
    pub state: watch::Receiver<State>,
    /// The leader of the group.
    pub leadership: watch::Receiver<Seen>,
    /// The messages.
    pub store: Arc<dyn MessageStore>,
    /// Time.
    pub clock: Arc<dyn Clock>,
}

/// Makes retries due until told to stop.
pub struct Hastener {
    ports: Ports,
    /// `None` while this node does not lead.
    plan: Option<Plan>,
}

impl Hastener {
    /// Creates a hastener that has done nothing yet.
    #[must_use]
    pub const fn new(ports: Ports) -> Self {
        Self { ports, plan: None }
    }

    async fn go_on(&mut self) {
        loop {
            let pause = self.look().await;
            let over = tokio::select! {
                changed = self.ports.state.changed() => changed.is_err(),
                changed = self.ports.leadership.changed() => changed.is_err(),
                () = wait(pause) => false,
            };
            if over {
                return;
            }
        }
    }

    /// Makes one call for each service whose turn it is. Returns when to look again if nothing changes before.
    async fn look(&mut self) -> Option<Duration> {
        if !self.ports.leadership.borrow_and_update().leadership.ready {
            self.plan = None;
            return None;
        }
        let state = self.ports.state.borrow_and_update().clone();
        // Restored messages stay unchanged until an operator has checked them.
        if state.standstill.is_some() {
            return None;
        }
        let now = self.ports.clock.now();
        let plan = self.plan.get_or_insert_with(|| Plan::since(now.minus(LOOK_BACK)));
        let (turns, next) = plan.turns(&state, now);
        let ports = &self.ports;
        let mut rest = Duration::ZERO;
        let calls = stream::iter(turns).map(|turn| async move { (hasten(ports, &turn).await, turn) });
        let mut calls = calls.buffer_unordered(CALLS);
        while let Some((result, turn)) = calls.next().await {
            match result {
                // The next look continues with it, and with services that came back meanwhile.
                Ok(count) if count >= AT_ONCE => {
                    plan.continues(&turn, count);
                    rest = rest.max(BREATH);
                }
                Ok(count) => plan.done(turn, count, now),
                Err(error) => {
                    tracing::debug!(service = %turn.service, %error, "retries could not be made due; trying again");
                    rest = AFTER_FAILURE;
                }
            }
        }
        if rest.is_zero() {
            tokio::time::sleep(BREATH).await;
            return next.map(|at| at.since(now));
        }
        // The state may change all the time, and must not cut this short.
        tokio::time::sleep(rest).await;
        Some(Duration::ZERO)
    }
}

#[async_trait]
impl Work for Hastener {
    /// Runs until `tokens.soft` is cancelled.
    async fn run(mut self, tokens: Tokens) {
        tokio::select! {
            () = tokens.soft.cancelled() => {}
            () = self.go_on() => {}
        }
    }
}

async fn wait(pause: Option<Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}

/// Makes retries of a service due. Returns how many; if it is [`AT_ONCE`], there may be more.
async fn hasten(ports: &Ports, turn: &Turn) -> Result<u32, StoreError> {
    let deadline = ports.clock.instant() + CALL;
    ports.store.hasten(&turn.service, turn.retries, AT_ONCE, deadline).await
}
