//! One branch, driven as the hub would: each call is repeated until the answer is definite.

use std::cell::Cell;
use std::time::Duration;

use hub_core::delivery::TransportError;
use hub_core::time::Moment;
use hub_core::transaction::{
    Answer, Call, Decision, End, Outcome, Participant, Phase, Prepared, Reason, Standing, Told, Transaction,
    Vote,
};
use hub_outbound::participant::{Callback, read, unrecorded};
use message_hub_client::source;

use super::hub::{Hub, now};

/// How long to repeat a call that gets no definite answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long to wait before repeating a call.
const PAUSE: Duration = Duration::from_millis(100);

/// The answer that a participant must give to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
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
    pub(super) hub: &'a Hub,
    pub(super) transaction: Transaction,
    pub(super) participant: Participant,
    /// The highest epoch that was sent to the participant.
    pub(super) epoch: Cell<u64>,
}

impl Branch<'_> {
    /// Makes a call as a leader of this epoch, and expects the answer `due`.
    pub(super) async fn expect(&self, call: Call, epoch: u64, due: Due) -> Result<(), String> {
        self.answer(call, epoch, due).await.map(drop)
    }

    /// Expects a yes vote that says `prepared`, or else a `status` that does: a service that answers 2xx to everything does not
    /// know what it promises.
    pub(super) async fn promise(&self) -> Result<(), String> {
        let answer = self.answer(Call::Prepare, 1, Due::Yes).await?;
        let names_state = matches!(answer, Answer::Said { standing: Some(_), .. });
        if names_state || self.stands(Some(Standing::Prepared)).await.is_ok() {
            return Ok(());
        }
        Err(format!(
            "prepare was answered with {}, and neither that answer nor status names a state: any service that answers 2xx to \
             everything would \"commit\"; answer {{\"state\": \"prepared\"}}",
            words(&answer)
        ))
    }

    /// Makes a call as a leader of this epoch, and returns the answer if it is `due`.
    async fn answer(&self, call: Call, epoch: u64, due: Due) -> Result<Answer, String> {
        let answer = self.ask(Some(call), epoch, PATIENCE).await;
        if due.is_met_by(&answer, call) {
            return Ok(answer);
        }
        let hint = match (&answer, due) {
            (Answer::Said { status: 401 | 403, .. }, _) => self.hub.about_signature(),
            (Answer::Silence(class), _) if *class == TransportError::Broken.as_str() => {
                self.hub.about_signature()
            }
            (Answer::Said { standing: Some(Standing::ReadOnly), .. }, Due::Yes) => {
                "; describe work that changes something with --metadata or --own-metadata"
            }
            (Answer::Said { status: 400..=499, .. }, Due::Yes) if call == Call::Prepare => {
                "; describe work that the participant can do with --metadata or --own-metadata"
            }
            _ => "",
        };
        let wanted = due.words(&answer, call);
        Err(format!("{} was answered with {}, not with {wanted}{hint}", call.as_str(), words(&answer)))
    }

    /// Expects this state in the answer to `status`. `None`: the participant must not know the branch.
    pub(super) async fn stands(&self, due: Option<Standing>) -> Result<(), String> {
        self.stands_within(due, PATIENCE).await
    }

    /// The same for a participant that may need more time to answer.
    pub(super) async fn stands_within(&self, due: Option<Standing>, limit: Duration) -> Result<(), String> {
        let answer = self.ask(None, self.epoch.get(), limit).await;
        let fits = match (&answer, due) {
            (Answer::Said { status: 200..=299, standing, .. }, Some(_)) => *standing == due,
            (Answer::Said { status: 404 | 410, .. }, None) => true,
            _ => false,
        };
        let wanted = || due.map_or_else(|| "404".to_owned(), |due| format!("state {}", due.as_str()));
        if fits { Ok(()) } else { Err(format!("status then returned {}, not {}", words(&answer), wanted())) }
    }

    /// Asks for the participant's vote, whatever it is.
    pub(super) async fn vote(&self, epoch: u64) -> Answer {
        self.ask(Some(Call::Prepare), epoch, PATIENCE).await
    }

    /// Tries to roll the branch back.
    pub(super) async fn give_up(&self) {
        let answer = self.once(Some(Call::Abort), self.epoch.get()).await;
        tracing::debug!(?answer, "a branch that failed its check was rolled back");
    }

    /// Asks for the branch's status once.
    pub(super) async fn status(&self) -> Answer {
        self.once(None, self.epoch.get()).await
    }

    /// Repeats a call as the hub does, until the answer is definite or the time limit has passed.
    async fn ask(&self, call: Option<Call>, epoch: u64, limit: Duration) -> Answer {
        self.epoch.set(self.epoch.get().max(epoch));
        let until = source::instant() + limit;
        loop {
            let answer = self.once(call, epoch).await;
            if is_definite(&answer) || source::instant() >= until {
                return answer;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn once(&self, call: Option<Call>, epoch: u64) -> Answer {
        let now = now();
        let transaction = self.decided(call);
        let callback = Callback {
            transaction: &transaction,
            participant: &self.participant,
            call,
            service: &self.hub.service,
            instance: &self.hub.instance,
            epoch,
            // Far ahead, so that the participant does not ask for the outcome during the check.
            deadline: now.plus(Duration::from_secs(3_600)),
            now: Moment::plain(now),
            context: &unrecorded(transaction.id, epoch.max(1)),
        };
        match callback.request(self.hub.timeout) {
            Some(request) => read(&self.hub.outbound.hear(request).await),
            None => Answer::Silence("no address"),
        }
    }

    /// The transaction in its state at the time of this call.
    fn decided(&self, call: Option<Call>) -> Transaction {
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

impl Due {
    fn is_met_by(self, answer: &Answer, call: Call) -> bool {
        let Answer::Said { status, reason, .. } = answer else { return false };
        let stale = reason.as_deref() == Some("stale_epoch");
        match self {
            Self::Yes => (200..=299).contains(status) && is_yes(answer, call),
            Self::No => *status == 409 && !stale,
            Self::Stale => *status == 409 && stale,
            Self::Unknown => matches!(status, 404 | 410),
        }
    }

    /// What the participant should have answered. The state is named only if the answer has another one.
    const fn words(self, answer: &Answer, call: Call) -> &'static str {
        match self {
            Self::Yes if matches!(answer, Answer::Said { status: 200..=299, standing: Some(_), .. }) => {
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

/// Whether the hub accepts the answer as a yes vote, or as the end of the branch.
fn is_yes(answer: &Answer, call: Call) -> bool {
    match call {
        Call::Prepare => answer.to_prepare() == Prepared::Voted(Vote::Prepared),
        Call::Commit | Call::Abort => answer.to_decision(call) == Told::Ended(End::Done),
    }
}

/// Whether the answer is definite, even if it makes no sense.
fn is_definite(answer: &Answer) -> bool {
    match answer {
        Answer::Said { status, standing, .. } => {
            !matches!(status, 202 | 408 | 425 | 429 | 500..) && *standing != Some(Standing::Working)
        }
        Answer::Unclear { .. } => true,
        Answer::Silence(_) => false,
    }
}

fn words(answer: &Answer) -> String {
    match answer {
        Answer::Silence(class) => format!("nothing ({class})"),
        Answer::Unclear { status, cause } => format!("{status} and {cause}"),
        Answer::Said { status, standing, reason } => {
            let standing = standing.map(|standing| format!(", state {}", standing.as_str()));
            let reason = reason.as_ref().map(|reason| format!(", reason {reason}"));
            format!("{status}{}{}", standing.unwrap_or_default(), reason.unwrap_or_default())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_state_is_told_with_the_right_one() {
        let said = |status, standing| Answer::Said { status, standing, reason: None };
        let wrong = said(200, Some(Standing::Prepared));
        assert!(!Due::Yes.is_met_by(&wrong, Call::Abort));
        assert_eq!(Due::Yes.words(&wrong, Call::Abort), "200, state aborted");
        assert_eq!(Due::Yes.words(&wrong, Call::Commit), "200, state committed");
        assert_eq!(Due::Yes.words(&said(500, None), Call::Abort), "200");
    }
}
