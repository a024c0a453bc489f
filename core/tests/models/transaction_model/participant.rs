//! A participant that follows the contract: it keeps one row for each branch, and answers from it.

use hub_core::transaction::{BranchState, Call, CallResult};

use super::world::Bug;

/// A participant's response to a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Intent {
    Agrees,
    Refuses,
    /// It has changed nothing, so it keeps no row and need not hear the decision.
    Reads,
}

/// A participant's row for the branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Row {
    pub(crate) state: BranchState,
    pub(crate) epoch: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Participant {
    pub(crate) intent: Intent,
    pub(crate) row: Option<Row>,
}

fn response(status: u16, state: Option<BranchState>) -> CallResult {
    CallResult::Response { status, state, reason: None }
}

fn stale() -> CallResult {
    CallResult::Response { status: 409, state: None, reason: Some("stale_epoch".into()) }
}

impl Participant {
    pub(crate) const fn new(intent: Intent) -> Self {
        Self { intent, row: None }
    }

    pub(crate) fn is(&self, state: BranchState) -> bool {
        self.row.is_some_and(|row| row.state == state)
    }

    /// Handles a call: stores the result durably, and then answers.
    pub(crate) fn handle(&mut self, call: Call, epoch: u8, bug: Bug) -> CallResult {
        match call {
            Call::Prepare => self.prepare(epoch, bug),
            Call::Commit | Call::Abort => self.decide(call, epoch, bug),
        }
    }

    pub(crate) fn status(&self) -> CallResult {
        self.row.map_or_else(|| response(404, None), |row| response(200, Some(row.state)))
    }

    fn prepare(&mut self, epoch: u8, bug: Bug) -> CallResult {
        if bug == Bug::PreparesAnew && self.is(BranchState::Aborted) {
            self.row = None;
        }
        let state = match (self.row, self.intent) {
            (Some(row), _) if row.state == BranchState::Aborted => return response(409, Some(row.state)),
            (Some(row), _) if epoch < row.epoch => return stale(),
            (Some(row), _) => row.state,
            (None, Intent::Reads) => return response(200, Some(BranchState::ReadOnly)),
            (None, Intent::Agrees) => BranchState::Prepared,
            (None, Intent::Refuses) => BranchState::Aborted,
        };
        self.row = Some(Row { state, epoch });
        response(if state == BranchState::Aborted { 409 } else { 200 }, Some(state))
    }

    fn decide(&mut self, call: Call, epoch: u8, bug: Bug) -> CallResult {
        let commits = call == Call::Commit;
        let wanted = if commits { BranchState::Committed } else { BranchState::Aborted };
        match self.row {
            None if commits => return response(404, None),
            None if bug == Bug::NoAbortedRow => return response(200, None),
            Some(row) if row.state != BranchState::Prepared && row.state != wanted => {
                return response(409, Some(row.state));
            }
            Some(row) if epoch < row.epoch => return stale(),
            _ => {}
        }
        self.row = Some(Row { state: wanted, epoch });
        response(200, Some(wanted))
    }
}
