//! One branch, driven as the hub would: each call is repeated until the answer is definite.

use std::cell::Cell;
use std::time::Duration;

use hub_core::delivery::TransportError;
use hub_core::time::Moment;
use hub_core::transaction::{
    BranchEnd, BranchState, Call, CallResult, Decision, Outcome, Participant, Phase, Phase2Result,
    PrepareResult, Reason, Transaction, Vote,
};
use hub_outbound::participant::{Callback, parse_response, unsampled_context};
use message_hub_client::source;

use super::coordinator::{Coordinator, now};

/// How long to repeat a call that gets no definite answer.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait before repeating a call.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The answer that a participant must give to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    /// 2xx.
    Yes,
    /// 409.
    No,
    /// 409 with the reason `stale_epoch`.
    Stale,
    /// 404 or 410.
    Unknown,
}

/// One branch, which the participant may or may not know.
#[derive(Debug)]
pub(super) struct Branch<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) transaction: Transaction,
    pub(super) participant: Participant,
    /// The highest epoch that was sent to the participant.
    pub(super) epoch: Cell<u64>,
}

impl Branch<'_> {
    /// Makes a call as a leader of this epoch, and requires the `expected` response.
    pub(super) async fn expect(&self, call: Call, epoch: u64, expected: Expected) -> Result<(), String> {
        let response = self.call_with_retries(Some(call), epoch, RETRY_TIMEOUT).await;
        if expected.is_met_by(&response, call) {
            return Ok(());
        }
        let hint = match (&response, expected) {
            (CallResult::Response { status: 401 | 403, .. }, _) => self.coordinator.signature_hint(),
            (CallResult::NoResponse(class), _) if *class == TransportError::Broken.into_str() => {
                self.coordinator.signature_hint()
            }
            (CallResult::Response { state: Some(BranchState::ReadOnly), .. }, Expected::Yes) => {
                "; describe work that changes something with --metadata or --own-metadata"
            }
            (CallResult::Response { status: 200..=299, state: None, .. }, Expected::Yes)
                if call == Call::Prepare =>
            {
                r#"; answer {"state": "prepared"}, or the hub cannot tell a yes from a service that answers 2xx to everything"#
            }
            (CallResult::Response { status: 400..=499, .. }, Expected::Yes) if call == Call::Prepare => {
                "; describe work that the participant can do with --metadata or --own-metadata"
            }
            _ => "",
        };
        let wanted = expected.describe(&response, call);
        Err(format!("{} was answered with {}, not with {wanted}{hint}", call.into_str(), describe(&response)))
    }

    /// Expects this state in the answer to `status`. `None`: the participant must not know the branch.
    pub(super) async fn expect_status(&self, expected: Option<BranchState>) -> Result<(), String> {
        self.expect_status_within(expected, RETRY_TIMEOUT).await
    }

    /// The same for a participant that may need more time to answer.
    pub(super) async fn expect_status_within(
        &self,
        expected: Option<BranchState>,
        limit: Duration,
    ) -> Result<(), String> {
        let response = self.call_with_retries(None, self.epoch.get(), limit).await;
        let fits = match (&response, expected) {
            (CallResult::Response { status: 200..=299, state, .. }, Some(_)) => *state == expected,
            (CallResult::Response { status: 404 | 410, .. }, None) => true,
            _ => false,
        };
        let wanted =
            || expected.map_or_else(|| "404".to_owned(), |expected| format!("state {}", expected.into_str()));
        if fits {
            Ok(())
        } else {
            Err(format!("status then returned {}, not {}", describe(&response), wanted()))
        }
    }

    /// Asks for the participant's vote, whatever it is.
    pub(super) async fn vote(&self, epoch: u64) -> CallResult {
        self.call_with_retries(Some(Call::Prepare), epoch, RETRY_TIMEOUT).await
    }

    /// Tries to roll the branch back.
    pub(super) async fn try_abort(&self) {
        let response = self.call_once(Some(Call::Abort), self.epoch.get()).await;
        tracing::debug!(answer = ?response, "a branch that failed its check was rolled back");
    }

    /// Asks for the branch's status once.
    pub(super) async fn status(&self) -> CallResult {
        self.call_once(None, self.epoch.get()).await
    }

    /// Repeats a call as the hub does, until the answer is definite or the time limit has passed.
    async fn call_with_retries(&self, call: Option<Call>, epoch: u64, limit: Duration) -> CallResult {
        self.epoch.set(self.epoch.get().max(epoch));
        let until = source::instant() + limit;
        loop {
            let response = self.call_once(call, epoch).await;
            if is_definite(&response) || source::instant() >= until {
                return response;
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn call_once(&self, call: Option<Call>, epoch: u64) -> CallResult {
        let now = now();
        let transaction = self.transaction_at(call);
        let callback = Callback {
            transaction: &transaction,
            participant: &self.participant,
            call,
            service: &self.coordinator.service,
            instance: &self.coordinator.instance,
            epoch,
            // Far ahead, so that the participant does not ask for the outcome during the check.
            deadline: now.plus(Duration::from_secs(3_600)),
            now: Moment::without_offset(now),
            context: &unsampled_context(transaction.id, epoch.max(1)),
        };
        match callback.request(self.coordinator.timeout) {
            Some(request) => parse_response(&self.coordinator.outbound.call_with_body(request).await),
            None => CallResult::NoResponse("no address"),
        }
    }

    /// The transaction in its state at the time of this call.
    fn transaction_at(&self, call: Option<Call>) -> Transaction {
        let mut transaction = self.transaction.clone();
        let outcome = match call {
            Some(Call::Commit) => Outcome::Committed,
            Some(Call::Abort) => Outcome::Aborted,
            Some(Call::Prepare) | None => return transaction,
        };
        let decision = Decision { outcome, reason: Reason::AllAgreed, at: now(), index: 2 };
        transaction.phase = Phase::Decided { decision, settled: true, ended_at: None };
        transaction
    }
}

impl Expected {
    fn is_met_by(self, response: &CallResult, call: Call) -> bool {
        let CallResult::Response { status, reason, .. } = response else { return false };
        let stale = reason.as_deref() == Some("stale_epoch");
        match self {
            Self::Yes => (200..=299).contains(status) && is_yes(response, call),
            Self::No => *status == 409 && !stale,
            Self::Stale => *status == 409 && stale,
            Self::Unknown => matches!(status, 404 | 410),
        }
    }

    /// What the participant should have answered. The state is named only if the answer has another one.
    const fn describe(self, response: &CallResult, call: Call) -> &'static str {
        match self {
            Self::Yes
                if matches!(response, CallResult::Response { status: 200..=299, state: Some(_), .. }) =>
            {
                match call {
                    Call::Prepare => "200, state prepared",
                    Call::Commit => "200, state committed",
                    Call::Abort => "200, state aborted",
                }
            }
            Self::Yes => "200",
            Self::No => "409 and a reason of its own",
            Self::Stale => "409 and the reason stale_epoch",
            Self::Unknown => "404",
        }
    }
}

/// Whether the hub accepts the answer of any service as a yes vote, or as the end of the branch.
fn is_yes(response: &CallResult, call: Call) -> bool {
    match call {
        Call::Prepare => response.to_prepare(false) == PrepareResult::Voted(Vote::Prepared),
        Call::Commit | Call::Abort => response.to_decision(call) == Phase2Result::Ended(BranchEnd::Done),
    }
}

/// Whether the answer is definite, even if it makes no sense.
fn is_definite(response: &CallResult) -> bool {
    match response {
        CallResult::Response { status, state, .. } => {
            !matches!(status, 202 | 408 | 425 | 429 | 500..) && *state != Some(BranchState::Working)
        }
        CallResult::Unclear { .. } => true,
        CallResult::NoResponse(_) => false,
    }
}

fn describe(response: &CallResult) -> String {
    match response {
        CallResult::NoResponse(class) => format!("nothing ({class})"),
        CallResult::Unclear { status, cause } => format!("{status} and {cause}"),
        CallResult::Response { status, state, reason } => {
            let state = state.map(|state| format!(", state {}", state.into_str()));
            let reason = reason.as_ref().map(|reason| format!(", reason {reason}"));
            format!("{status}{}{}", state.unwrap_or_default(), reason.unwrap_or_default())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_state_is_told_with_the_right_one() {
        let response = |status, state| CallResult::Response { status, state, reason: None };
        let wrong = response(200, Some(BranchState::Prepared));
        assert!(!Expected::Yes.is_met_by(&wrong, Call::Abort));
        assert_eq!(Expected::Yes.describe(&wrong, Call::Abort), "200, state aborted");
        assert_eq!(Expected::Yes.describe(&wrong, Call::Commit), "200, state committed");
        assert_eq!(Expected::Yes.describe(&response(500, None), Call::Abort), "200");
    }
}
