//! The meaning of a participant's answer in each phase: the only definition of this contract.

use std::sync::Arc;

use strum::{EnumString, IntoStaticStr, VariantNames};

use super::branch::truncated;
use super::{BranchEnd, Outcome, Vote};

/// The calls to a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Call {
    /// Asks whether it can commit.
    Prepare,
    /// Tells it to commit.
    Commit,
    /// Tells it to roll back.
    Abort,
}

/// The state of a branch, as a participant reports it when asked for its `status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", ascii_case_insensitive, const_into_str)]
pub enum BranchState {
    /// It is still working on it.
    Working,
    /// Prepared, and waiting.
    Prepared,
    ReadOnly,
    Committed,
    /// Rolled back.
    Aborted,
}

impl BranchState {
    /// From the answer's `state`, in upper or lower case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        name.replace('-', "_").parse().ok()
    }
}

/// An answer, or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallResult {
    /// An HTTP status, with the contents of the body.
    Response {
        status: u16,
        /// `state` in the body, if it is a known one.
        state: Option<BranchState>,
        /// `reason` in the body: for a 409 to `prepare` also `stale_epoch`.
        reason: Option<Arc<str>>,
    },
    /// An HTTP status that would count if the body did not put it in doubt: a web page, a partial answer, an
    /// unknown state.
    Unclear {
        status: u16,
        /// What is wrong with the body.
        cause: Arc<str>,
    },
    /// No answer: the class of the failure.
    NoResponse(&'static str),
}

/// What follows from an answer to `prepare`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrepareResult {
    Voted(Vote),
    /// It is still working: ask for its status.
    Working,
    /// The vote is not known, or the participant says that a later leader is already asking (a leader that
    /// was really deposed will find out): ask again.
    Unknown,
}

/// What follows from an answer to `commit` or `abort`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase2Result {
    /// The branch has ended like this. (A stuck one is asked again, slowly.)
    Ended(BranchEnd),
    /// It is still working: ask for its status.
    Working,
    /// It does not know the branch, or its answer is unclear, which may mean anything: ask for its status.
    Ambiguous,
    /// Like [`PrepareResult::Unknown`].
    Unknown,
}

/// What follows from an answer to `status` if the cluster may have lost the decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryStatus {
    /// The participant has ended like this, so the decision can only have been the same.
    Decided(Outcome),
    /// It has not ended.
    Undecided,
    /// It does not say whether it has ended: ask again.
    Unknown,
}

/// The reason that a participant gives when it refuses a former leader.
const STALE_EPOCH: &str = "stale_epoch";

/// Why a 2xx to `prepare` is no yes.
const NO_STATE: &str =
    r#"no state: a participant must answer {"state": "prepared"}, or register `transactions.path`"#;

fn reason_or_status(reason: Option<&Arc<str>>, status: u16) -> Arc<str> {
    reason.map_or_else(|| format!("answered {status}").into(), truncated)
}

fn unclear_reason(status: u16, cause: &str) -> Arc<str> {
    truncated(&format!("answered {status} with {cause}").into())
}

/// The vote of a participant that reports a state. Only a promise to wait for the decision is a yes.
fn vote(branch_state: BranchState, reason: Option<&Arc<str>>) -> PrepareResult {
    PrepareResult::Voted(match branch_state {
        BranchState::Working => return PrepareResult::Working,
        BranchState::Prepared => Vote::Prepared,
        BranchState::ReadOnly => Vote::ReadOnly,
        BranchState::Committed | BranchState::Aborted => {
            let state = || format!("answered with the state \"{}\"", branch_state.into_str()).into();
            Vote::No { reason: reason.map_or_else(state, truncated) }
        }
    })
}

/// What the state of a participant means once there is a decision.
fn phase2_result(branch_state: BranchState, call: Call) -> Phase2Result {
    let otherwise = |what: &str| Phase2Result::Ended(BranchEnd::Heuristic { note: what.into() });
    match (branch_state, call) {
        (BranchState::Committed, Call::Commit)
        | (BranchState::Aborted, Call::Abort)
        | (BranchState::ReadOnly, _) => Phase2Result::Ended(BranchEnd::Done),
        (BranchState::Committed, _) => otherwise("it had committed"),
        (BranchState::Aborted, _) => otherwise("it had rolled back"),
        (BranchState::Working, _) => Phase2Result::Working,
        // Send the decision again.
        (BranchState::Prepared, _) => Phase2Result::Unknown,
    }
}

impl CallResult {
    /// Why it is unclear, if it is.
    #[must_use]
    pub fn unclear_reason(&self) -> Option<Arc<str>> {
        let Self::Unclear { status, cause } = self else { return None };
        Some(unclear_reason(*status, cause))
    }

    /// Its meaning as an answer to `prepare`. A receiver of messages may answer every call with 2xx, so the
    /// status alone is a yes only if the service `is_registered` for transactions.
    #[must_use]
    pub fn to_prepare(&self, is_registered: bool) -> PrepareResult {
        let (status, state, reason) = match self {
            Self::Response { status, state, reason } => (*status, *state, reason.as_ref()),
            Self::Unclear { status, cause } => {
                return PrepareResult::Voted(Vote::No { reason: unclear_reason(*status, cause) });
            }
            Self::NoResponse(_) => return PrepareResult::Unknown,
        };
        match status {
            202 | 425 => PrepareResult::Working,
            200..=299 => match state {
                Some(state) => vote(state, reason),
                None if is_registered => PrepareResult::Voted(Vote::Prepared),
                None => PrepareResult::Voted(Vote::No { reason: unclear_reason(status, NO_STATE) }),
            },
            409 if reason.is_some_and(|reason| **reason == *STALE_EPOCH) => PrepareResult::Unknown,
            408 | 429 | 500.. => PrepareResult::Unknown,
            _ => PrepareResult::Voted(Vote::No { reason: reason_or_status(reason, status) }),
        }
    }

    /// Its meaning as an answer to `commit` or `abort`.
    #[must_use]
    pub fn to_decision(&self, call: Call) -> Phase2Result {
        let (status, state, reason) = match self {
            Self::Response { status, state, reason } => (status, state, reason),
            Self::Unclear { .. } => return Phase2Result::Ambiguous,
            Self::NoResponse(_) => return Phase2Result::Unknown,
        };
        match *status {
            202 | 425 => Phase2Result::Working,
            // An answer with a state may say that the participant did the opposite.
            200..=299 if state.is_some() => self.to_status_of_decision(call),
            200..=299 => Phase2Result::Ended(BranchEnd::Done),
            409 if reason.as_deref() == Some(STALE_EPOCH) => Phase2Result::Unknown,
            409 => match state.map(|state| phase2_result(state, call)) {
                // It refuses a repeat of what it has done, or it still waits for the decision. Neither is a
                // split.
                Some(result) if !matches!(result, Phase2Result::Ended(BranchEnd::Heuristic { .. })) => result,
                _ => Phase2Result::Ended(BranchEnd::Heuristic {
                    note: reason_or_status(reason.as_ref(), *status),
                }),
            },
            404 | 410 if call == Call::Abort => Phase2Result::Ended(BranchEnd::Done),
            404 | 410 => Phase2Result::Ambiguous,
            408 | 429 | 500.. => Phase2Result::Unknown,
            _ => Phase2Result::Ended(BranchEnd::Stuck { reason: reason_or_status(reason.as_ref(), *status) }),
        }
    }

    /// Its meaning as an answer to `status`, while votes are collected.
    #[must_use]
    pub fn to_status_of_vote(&self) -> PrepareResult {
        match self {
            Self::Response { status: 200..=299, state: Some(branch_state), reason } => {
                vote(*branch_state, reason.as_ref())
            }
            // The participant has forgotten its work, or its answer makes no sense. Only `prepare` itself can
            // tell more.
            _ => PrepareResult::Unknown,
        }
    }

    /// Its meaning as an answer to `status`, if the cluster may have lost the decision.
    #[must_use]
    pub fn to_status_of_lost_decision(&self) -> RecoveryStatus {
        let Self::Response { status, state, .. } = self else { return RecoveryStatus::Unknown };
        match (*status, state) {
            (200..=299, Some(BranchState::Committed)) => RecoveryStatus::Decided(Outcome::Committed),
            (200..=299, Some(BranchState::Aborted)) => RecoveryStatus::Decided(Outcome::Aborted),
            (200..=299, Some(BranchState::Prepared | BranchState::ReadOnly)) | (404 | 410, _) => {
                RecoveryStatus::Undecided
            }
            // A participant that is still working may be about to commit.
            _ => RecoveryStatus::Unknown,
        }
    }

    /// Its meaning as an answer to `status`, once there is a decision.
    #[must_use]
    pub fn to_status_of_decision(&self, call: Call) -> Phase2Result {
        let Self::Response { status, state, .. } = self else { return Phase2Result::Unknown };
        match (*status, state) {
            (200..=299, Some(state)) => phase2_result(*state, call),
            // A participant that does not know a branch has nothing to roll back.
            (404 | 410, _) if call == Call::Abort => Phase2Result::Ended(BranchEnd::Done),
            (404 | 410, _) => {
                let reason = "when asked for its status, it did not know the branch";
                Phase2Result::Ended(BranchEnd::Stuck { reason: reason.into() })
            }
            // An answer that makes no sense: send the decision again.
            _ => Phase2Result::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16) -> CallResult {
        CallResult::Response { status, state: None, reason: None }
    }

    fn no(status: u16) -> PrepareResult {
        PrepareResult::Voted(Vote::No { reason: format!("answered {status}").into() })
    }

    #[test]
    fn answers_to_prepare() {
        let reads = CallResult::Response { status: 200, state: Some(BranchState::ReadOnly), reason: None };
        assert_eq!(reads.to_prepare(false), PrepareResult::Voted(Vote::ReadOnly));
        for status in [301, 400, 401, 404, 409, 410, 422] {
            assert_eq!(response(status).to_prepare(false), no(status));
        }
        for status in [202, 425] {
            assert_eq!(response(status).to_prepare(false), PrepareResult::Working);
        }
        for status in [408, 429, 500, 503, 504] {
            assert_eq!(response(status).to_prepare(false), PrepareResult::Unknown);
        }
        assert_eq!(CallResult::NoResponse("timeout").to_prepare(false), PrepareResult::Unknown);
        let stale = CallResult::Response { status: 409, state: None, reason: Some("stale_epoch".into()) };
        assert_eq!(stale.to_prepare(false), PrepareResult::Unknown);
        assert_eq!(stale.to_decision(Call::Abort), Phase2Result::Unknown);
    }

    #[test]
    fn a_status_without_a_state_is_a_yes_only_from_a_registered_service() {
        for status in [200, 204] {
            assert_eq!(response(status).to_prepare(true), PrepareResult::Voted(Vote::Prepared));

            let reason = format!("answered {status} with {NO_STATE}").into();
            assert_eq!(response(status).to_prepare(false), PrepareResult::Voted(Vote::No { reason }));
        }
    }

    #[test]
    fn only_a_promise_to_wait_is_a_yes() {
        let stands =
            |branch_state| CallResult::Response { status: 200, state: Some(branch_state), reason: None };
        for (branch_state, vote) in
            [(BranchState::Prepared, Vote::Prepared), (BranchState::ReadOnly, Vote::ReadOnly)]
        {
            assert_eq!(stands(branch_state).to_prepare(false), PrepareResult::Voted(vote.clone()));
            assert_eq!(stands(branch_state).to_status_of_vote(), PrepareResult::Voted(vote));
        }
        for branch_state in [BranchState::Aborted, BranchState::Committed] {
            for result in [stands(branch_state).to_prepare(false), stands(branch_state).to_status_of_vote()] {
                let PrepareResult::Voted(Vote::No { reason }) = result else { panic!("{result:?}") };
                assert!(reason.contains(branch_state.into_str()), "{reason}");
            }
        }
    }

    #[test]
    fn an_unclear_answer_is_a_no_to_a_question_and_no_answer_to_a_decision() {
        let unclear = CallResult::Unclear { status: 200, cause: "a web page".into() };
        let reason = "answered 200 with a web page".into();
        assert_eq!(unclear.to_prepare(false), PrepareResult::Voted(Vote::No { reason }));
        assert_eq!(unclear.to_status_of_vote(), PrepareResult::Unknown);
        for call in [Call::Commit, Call::Abort] {
            assert_eq!(unclear.to_decision(call), Phase2Result::Ambiguous);
            assert_eq!(unclear.to_status_of_decision(call), Phase2Result::Unknown);
        }
    }

    #[test]
    fn states_are_compared_without_regard_to_case() {
        for word in BranchState::VARIANTS {
            assert_eq!(BranchState::from_name(&word.to_uppercase()).map(<&str>::from), Some(*word));
        }
        assert_eq!(BranchState::from_name("Read-Only"), Some(BranchState::ReadOnly));
        assert_eq!(BranchState::from_name("no"), None);
    }

    #[test]
    fn answers_to_a_decision() {
        for call in [Call::Commit, Call::Abort] {
            assert_eq!(response(204).to_decision(call), Phase2Result::Ended(BranchEnd::Done));
            assert_eq!(response(202).to_decision(call), Phase2Result::Working);
            assert_eq!(response(503).to_decision(call), Phase2Result::Unknown);
            assert!(matches!(
                response(409).to_decision(call),
                Phase2Result::Ended(BranchEnd::Heuristic { .. })
            ));
            assert!(matches!(response(400).to_decision(call), Phase2Result::Ended(BranchEnd::Stuck { .. })));
        }
        // A participant that does not know a branch has nothing to roll back, but it may have committed.
        assert_eq!(response(404).to_decision(Call::Abort), Phase2Result::Ended(BranchEnd::Done));
        assert_eq!(response(404).to_decision(Call::Commit), Phase2Result::Ambiguous);
        assert_eq!(response(410).to_decision(Call::Commit), Phase2Result::Ambiguous);
    }

    #[test]
    fn a_refusal_is_a_split_only_if_the_participant_stands_otherwise() {
        let refuses = |branch_state, call| {
            let reason = Some("no".into());
            CallResult::Response { status: 409, state: Some(branch_state), reason }.to_decision(call)
        };
        let split = Phase2Result::Ended(BranchEnd::Heuristic { note: "no".into() });
        for (call, same, other) in [
            (Call::Commit, BranchState::Committed, BranchState::Aborted),
            (Call::Abort, BranchState::Aborted, BranchState::Committed),
        ] {
            assert_eq!(refuses(same, call), Phase2Result::Ended(BranchEnd::Done));
            assert_eq!(refuses(other, call), split);
            assert_eq!(refuses(BranchState::Prepared, call), Phase2Result::Unknown);
            assert_eq!(refuses(BranchState::Working, call), Phase2Result::Working);
        }
    }

    #[test]
    fn only_a_clear_answer_tells_whether_a_decision_was_lost() {
        let stands =
            |branch_state| CallResult::Response { status: 200, state: Some(branch_state), reason: None };
        let recalled = |result: &CallResult| result.to_status_of_lost_decision();
        assert_eq!(recalled(&stands(BranchState::Committed)), RecoveryStatus::Decided(Outcome::Committed));
        assert_eq!(recalled(&stands(BranchState::Aborted)), RecoveryStatus::Decided(Outcome::Aborted));
        for result in
            [stands(BranchState::Prepared), stands(BranchState::ReadOnly), response(404), response(410)]
        {
            assert_eq!(recalled(&result), RecoveryStatus::Undecided, "{result:?}");
        }
        let page = CallResult::Unclear { status: 200, cause: "a web page".into() };
        for result in [stands(BranchState::Working), page, CallResult::NoResponse("timeout")]
            .into_iter()
            .chain([200, 202, 400, 409, 429, 503].map(response))
        {
            assert_eq!(recalled(&result), RecoveryStatus::Unknown, "{result:?}");
        }
    }

    #[test]
    fn a_branch_that_is_unknown_twice_is_stuck_and_never_taken_for_done() {
        assert!(matches!(
            response(404).to_status_of_decision(Call::Commit),
            Phase2Result::Ended(BranchEnd::Stuck { .. })
        ));
        let stands =
            |branch_state| CallResult::Response { status: 200, state: Some(branch_state), reason: None };
        assert_eq!(
            stands(BranchState::Committed).to_status_of_decision(Call::Commit),
            Phase2Result::Ended(BranchEnd::Done)
        );
        assert_eq!(stands(BranchState::Prepared).to_status_of_decision(Call::Commit), Phase2Result::Unknown);
        let other = stands(BranchState::Aborted).to_status_of_decision(Call::Commit);
        assert!(matches!(other, Phase2Result::Ended(BranchEnd::Heuristic { .. })));
    }
}
