//! A participant that follows the contract: it keeps one row for each branch, and answers from it.

use hub_core::transaction::{Answer, Call, Standing};

use super::world::Mistake;

/// A participant's response to a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Mind {
    Agrees,
    Refuses,
    /// It has changed nothing, so it keeps no row and need not hear the decision.
    Reads,
}

/// A participant's row for the branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Row {
    pub(crate) state: Standing,
    pub(crate) epoch: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Participant {
    pub(crate) mind: Mind,
    pub(crate) row: Option<Row>,
}

fn said(status: u16, standing: Option<Standing>) -> Answer {
    Answer::Said { status, standing, reason: None }
}

fn stale() -> Answer {
    Answer::Said { status: 409, standing: None, reason: Some("stale_epoch".into()) }
}

impl Participant {
    pub(crate) const fn new(mind: Mind) -> Self {
        Self { mind, row: None }
    }

    pub(crate) fn is(&self, state: Standing) -> bool {
        self.row.is_some_and(|row| row.state == state)
    }

    /// Handles a call: stores the result durably, and then answers.
    pub(crate) fn hear(&mut self, call: Call, epoch: u8, mistake: Mistake) -> Answer {
        match call {
            Call::Prepare => self.prepare(epoch, mistake),
            Call::Commit | Call::Abort => self.decide(call, epoch, mistake),
        }
    }

    pub(crate) fn status(&self) -> Answer {
        self.row.map_or_else(|| said(404, None), |row| said(200, Some(row.state)))
    }

    fn prepare(&mut self, epoch: u8, mistake: Mistake) -> Answer {
        if mistake == Mistake::PreparesAnew && self.is(Standing::Aborted) {
            self.row = None;
        }
        let standing = match (self.row, self.mind) {
            (Some(row), _) if row.state == Standing::Aborted => return said(409, Some(row.state)),
            (Some(row), _) if epoch < row.epoch => return stale(),
            (Some(row), _) => row.state,
            (None, Mind::Reads) => return said(200, Some(Standing::ReadOnly)),
            (None, Mind::Agrees) => Standing::Prepared,
            (None, Mind::Refuses) => Standing::Aborted,
        };
        self.row = Some(Row { state: standing, epoch });
        said(if standing == Standing::Aborted { 409 } else { 200 }, Some(standing))
    }

    fn decide(&mut self, call: Call, epoch: u8, mistake: Mistake) -> Answer {
        let commits = call == Call::Commit;
        let wanted = if commits { Standing::Committed } else { Standing::Aborted };
        match self.row {
            None if commits => return said(404, None),
            None if mistake == Mistake::NoAbortedRow => return said(200, None),
            Some(row) if row.state != Standing::Prepared && row.state != wanted => {
                return said(409, Some(row.state));
            }
            Some(row) if epoch < row.epoch => return stale(),
            _ => {}
        }
        self.row = Some(Row { state: wanted, epoch });
        said(200, Some(wanted))
    }
}
