//! Drives transactions on one node at a time: the leader of the control group, once it has applied an entry
//! of its own term.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::control::{Command, Reply, State};
use hub_core::id::NodeId;
use hub_core::port::{Clock, CopyBarrier, IdSource, Leadership, Replicator, Tracer, TransactionStore};
use hub_outbound::Outbound;

use super::caller::ParticipantCaller;
use super::held::HeldMessageResolver;
use super::metrics::Metrics;
use super::session::Session;
use crate::StateReceiver;
use crate::breaker;
use crate::failure_log::log_failure;
use crate::lifecycle::{ShutdownTokens, Worker};
use crate::markers::Markers;

/// Time limit for one attempt to have the leadership confirmed.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed attempt.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The ports of the coordinator.
pub struct Ports {
    pub node: NodeId,
    pub control_state: StateReceiver,
    /// Proposes commands, and names the leader.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// Held messages, and the archive.
    pub store: Arc<dyn TransactionStore>,
    /// Shows whether the store has lost writes.
    pub markers: Markers,
    /// Holds back what the copy of the control state does not have yet.
    pub copy: Arc<dyn CopyBarrier>,
    /// Calls participants.
    pub outbound: Outbound,
    pub breakers: breaker::Handle,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub ids: Arc<dyn IdSource>,
    /// Records calls, if there is a trace collector.
    pub tracer: Option<Arc<dyn Tracer>>,
    /// Where metrics are registered.
    pub metrics: prometheus::Registry,
}

/// Drives transactions while this node leads.
pub struct Coordinator {
    pub(super) ports: Arc<Ports>,
    pub(super) caller: Arc<ParticipantCaller>,
}

impl Ports {
    /// Creates the coordinator.
    ///
    /// # Errors
    /// Its metrics are registered already.
    pub fn build(self) -> Result<Coordinator, prometheus::Error> {
        let caller = ParticipantCaller {
            control_state: self.control_state.clone(),
            outbound: self.outbound.clone(),
            breakers: self.breakers.clone(),
            clock: Arc::clone(&self.clock),
            ids: Arc::clone(&self.ids),
            tracer: self.tracer.clone(),
            metrics: Metrics::register(&self.metrics)?,
            limiters: Default::default(),
        };
        Ok(Coordinator { ports: Arc::new(self), caller: Arc::new(caller) })
    }

    fn leads(&self, leadership: Leadership) -> bool {
        leadership.ready && leadership.leader == Some(self.node)
    }
}

impl Coordinator {
    async fn drive(&self) {
        loop {
            let seen = self.ports.control.leadership();
            if !self.ports.leads(seen) {
                self.ports.control.leadership_changed(seen).await;
                continue;
            }
            let leading = async {
                self.wait_until(|state| !state.transactions_paused()).await;
                self.confirm_leadership().await;
                let rewound_at = self.ports.control_state.borrow().database.rewound_at;
                let session = Session::new(&self.ports, &self.caller, seen.term);
                let resolver = HeldMessageResolver::new(&self.ports, &self.caller);
                tokio::select! {
                    // Transactions may have been paused while the leadership was confirmed, so check that
                    // first.
                    biased;
                    () = self.wait_until(State::transactions_paused) => {
                        tracing::info!("transactions are paused: no participant is called");
                    }
                    // A new session archives again what the database may have lost.
                    () = self.wait_until(|state| state.database.rewound_at != rewound_at) => {}
                    () = session.run() => {}
                    () = resolver.run() => {}
                }
            };
            tokio::select! {
                () = leading => {}
                () = self.wait_until_deposed(seen) => {}
            }
        }
    }

    /// Waits until a majority confirms that this node's state is current. Otherwise, a deposed leader that
    /// does not know it yet would call the participants of transactions that its successor has already
    /// decided.
    async fn confirm_leadership(&self) {
        while let Err(error) =
            self.ports.control.read_barrier(self.ports.clock.instant() + CONFIRM_TIMEOUT).await
        {
            log_failure!(%error, "no majority confirms this leader; transactions wait");
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn wait_until(&self, is_met: impl FnMut(&State) -> bool) {
        let mut control_state = self.ports.control_state.clone();
        if control_state.wait_for(is_met).await.is_err() {
            // The state channel closes only when the node ends.
            tokio::time::sleep(Duration::MAX).await;
        }
    }

    /// Waits until this node no longer leads, or leads in another term.
    async fn wait_until_deposed(&self, start: Leadership) {
        let mut seen = start;
        while self.ports.leads(seen) && seen.term == start.term {
            seen = self.ports.control.leadership_changed(seen).await;
        }
    }
}

#[async_trait]
impl Worker for Coordinator {
    /// Runs until `tokens.soft` is cancelled. Calls in progress may be cut off, because the next leader
    /// repeats them for all open transactions.
    async fn run(self, tokens: ShutdownTokens) {
        tokens.soft.run_until_cancelled(self.drive()).await;
    }
}
