//! Looks for decisions that the cluster lost in a recovery or a restore. A participant that has followed such
//! a decision still knows it. The cluster then makes the same decision again, so that the others follow it,
//! too.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hub_core::control::{Command, DriverStep, Reply, TransactionCommand};
use hub_core::id::{BranchId, RequestId};
use hub_core::port::{Replicator, Submitted};
use hub_core::transaction::{Branch, Outcome, RequestedPhase, Status, Transaction, Vote};
use uuid::Uuid;

use super::caller::{BranchTask, ParticipantCaller};
use crate::failure_log::log_failure;

/// Time limit for a report to the cluster.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed report.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The search for the decision on one transaction.
pub(super) struct DecisionSearch {
    pub(super) caller: Arc<ParticipantCaller>,
    pub(super) control: Arc<dyn Replicator<Command, Reply>>,
    /// The term in which this node leads.
    pub(super) term: u64,
    pub(super) transaction: Arc<Transaction>,
}

impl DecisionSearch {
    /// Asks the participants, and reports the result until the cluster has it.
    pub(super) async fn run(self) {
        let commands = self.commands(self.find().await);
        let propose = || {
            // Repeated, these commands have no effect, so the request id does not matter.
            let submit = |command: &TransactionCommand| Submitted {
                request: RequestId(Uuid::nil()),
                command: Command::Transaction(command.clone()),
            };
            let deadline = self.caller.clock.instant() + PROPOSE_TIMEOUT;
            self.control.propose_in_term(self.term, commands.iter().map(submit).collect(), deadline)
        };
        while let Err(error) = propose().await {
            log_failure!(%error, "the decision on a transaction could not be reported to the cluster");
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Finds a participant that has committed or rolled back; `None` once all have answered that they have
    /// not.
    async fn find(&self) -> Option<(BranchId, Outcome)> {
        // Participants that only read are never told a decision.
        let writers = self.transaction.branches.iter().filter(|branch| !branch.participant.read_only);
        let mut queries: FuturesUnordered<_> = writers.map(|branch| self.query(branch)).collect();
        while let Some(response) = queries.next().await {
            if response.is_some() {
                return response;
            }
        }
        None
    }

    async fn query(&self, branch: &Branch) -> Option<(BranchId, Outcome)> {
        let task = BranchTask {
            transaction: Arc::clone(&self.transaction),
            participant: branch.participant.clone(),
            epoch: self.term,
            deadline: self.caller.clock.now(),
        };
        let outcome = self.caller.query_outcome(&task).await?;
        Some((task.participant.id, outcome))
    }

    /// The commands that tell the cluster what was found. They share one log entry. So if this node dies, the
    /// next leader either finds the decision there, or asks the participants again.
    fn commands(&self, found: Option<(BranchId, Outcome)>) -> Vec<TransactionCommand> {
        use TransactionCommand as C;
        let id = self.transaction.id;
        let voted = |votes| C::Drive { term: self.term, steps: vec![DriverStep::Voted { id, votes }] };
        let were_asked = voted(Vec::new());
        let commit = C::RequestPhase { id, requested_phase: RequestedPhase::Commit, if_version: None };
        match found {
            None => vec![were_asked],
            Some((branch, Outcome::Aborted)) => {
                vec![were_asked, C::RollBack { id, by: branch.as_str().into() }]
            }
            Some((_, Outcome::Committed)) if self.transaction.status() == Status::Prepared => {
                vec![were_asked, commit]
            }
            // One has committed, so all had voted yes. If another participant joins at this moment, its vote
            // is missing, and the search begins again.
            Some((_, Outcome::Committed)) => {
                let yes = |branch: &Branch| (branch.participant.id.clone(), Vote::Prepared);
                vec![commit, voted(self.transaction.branches.iter().map(yes).collect())]
            }
        }
    }
}
