//! The duties of a participant, and how each one is tested.

use std::time::Duration;

use hub_core::transaction::{BranchState, Call};
use serde::Serialize;

use super::branch::Expected;
use super::{Coordinator, Restart};

/// How often to test a race between two calls: a single run may pass by chance.
const RACE_RUNS: usize = 5;
/// How long a restarted participant may take to answer.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// A duty of a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Duty {
    /// It votes, and follows the decision.
    Vote,
    /// It reports the state of a branch.
    Status,
    /// A repeated call has no further effect.
    Repeat,
    /// A prepare after the abort is refused.
    LatePrepare,
    /// Nothing stays prepared if prepare and abort come at the same time.
    Overtaken,
    /// Calls from a former leader are refused.
    StaleEpoch,
    /// A commit of an unknown branch does not succeed.
    UnknownCommit,
    /// A branch that was rolled back is not committed.
    CommitAfterAbort,
    /// A branch that was committed is not rolled back.
    AbortAfterCommit,
    /// A vote survives a restart.
    Restart,
}

impl Duty {
    /// All duties, in the order of the tests.
    pub const ALL: [Self; 10] = [
        Self::Vote,
        Self::Status,
        Self::Repeat,
        Self::LatePrepare,
        Self::Overtaken,
        Self::StaleEpoch,
        Self::UnknownCommit,
        Self::CommitAfterAbort,
        Self::AbortAfterCommit,
        Self::Restart,
    ];

    /// Its readable name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Vote => "vote and follow",
            Self::Status => "status",
            Self::Repeat => "repeated calls",
            Self::LatePrepare => "late prepare",
            Self::Overtaken => "abort overtakes prepare",
            Self::StaleEpoch => "stale epoch",
            Self::UnknownCommit => "commit of an unknown branch",
            Self::CommitAfterAbort => "commit after abort",
            Self::AbortAfterCommit => "abort after commit",
            Self::Restart => "restart",
        }
    }

    /// What the participant must do.
    #[must_use]
    pub const fn rule(self) -> &'static str {
        match self {
            Self::Vote => {
                "vote yes once work and branch row are durable in one local transaction, then do as the hub decides"
            }
            Self::Status => "answer status with the branch's state, and with 404 if there is no such branch",
            Self::Repeat => "answer a repeated call like the first one, and do nothing more",
            Self::LatePrepare => {
                "let an abort of an unknown branch succeed and leave an aborted row; answer a later prepare with 409"
            }
            Self::Overtaken => {
                "read and write the row in one local transaction, so that no branch stays prepared after its abort"
            }
            Self::StaleEpoch => {
                "keep the highest Hub-Tx-Epoch in the row; answer a lower one with 409 and the reason stale_epoch, and change nothing"
            }
            Self::UnknownCommit => "answer a commit of an unknown branch with 404, never with success",
            Self::CommitAfterAbort => {
                "answer a commit of a rolled-back branch with 409, and leave it rolled back"
            }
            Self::AbortAfterCommit => {
                "answer an abort of a committed branch with 409, and leave it committed"
            }
            Self::Restart => {
                "make a yes vote durable: after a restart the branch is still prepared, and can be committed"
            }
        }
    }

    /// Tests the duty; an error says what went wrong. `None` if the test needs a restart, and there is no way
    /// to do one.
    pub(super) async fn check(
        self,
        coordinator: &Coordinator,
        restart: Option<&Restart>,
    ) -> Option<Result<(), String>> {
        Some(match self {
            Self::Vote => check_vote(coordinator).await,
            Self::Status => check_status(coordinator).await,
            Self::Repeat => check_idempotence(coordinator).await,
            Self::LatePrepare => check_late_prepare(coordinator).await,
            Self::Overtaken => check_overtaken_prepare(coordinator).await,
            Self::StaleEpoch => check_fencing(coordinator).await,
            Self::UnknownCommit => check_unknown_branch(coordinator).await,
            Self::CommitAfterAbort => {
                check_finality(coordinator, Call::Abort, Call::Commit, BranchState::Aborted).await
            }
            Self::AbortAfterCommit => {
                check_finality(coordinator, Call::Commit, Call::Abort, BranchState::Committed).await
            }
            Self::Restart => check_durability(coordinator, restart?).await,
        })
    }
}

const OUTCOMES: [(Call, BranchState); 2] =
    [(Call::Commit, BranchState::Committed), (Call::Abort, BranchState::Aborted)];

async fn check_vote(coordinator: &Coordinator) -> Result<(), String> {
    for (end, _) in OUTCOMES {
        coordinator
            .with_new_branch(async |branch| {
                branch.expect(Call::Prepare, 1, Expected::Yes).await?;
                branch.expect(end, 1, Expected::Yes).await
            })
            .await?;
    }
    Ok(())
}

async fn check_status(coordinator: &Coordinator) -> Result<(), String> {
    for (end, state) in OUTCOMES {
        coordinator
            .with_new_branch(async |branch| {
                branch.expect_status(None).await?;
                branch.expect(Call::Prepare, 1, Expected::Yes).await?;
                branch.expect_status(Some(BranchState::Prepared)).await?;
                branch.expect(end, 1, Expected::Yes).await?;
                branch.expect_status(Some(state)).await
            })
            .await?;
    }
    Ok(())
}

/// Makes two calls at once, and one more. The hub repeats a call whose answer is late, while the first may
/// still be running.
async fn check_idempotence(coordinator: &Coordinator) -> Result<(), String> {
    for (end, _) in OUTCOMES {
        coordinator
            .with_new_branch(async |branch| {
                for call in [Call::Prepare, end] {
                    let twice = tokio::join!(
                        branch.expect(call, 1, Expected::Yes),
                        branch.expect(call, 1, Expected::Yes)
                    );
                    twice.0.and(twice.1).map_err(|wrong| format!("of two calls at once, {wrong}"))?;
                    let again = branch.expect(call, 1, Expected::Yes).await;
                    again.map_err(|wrong| format!("when repeated, {wrong}"))?;
                }
                Ok(())
            })
            .await?;
    }
    Ok(())
}

async fn check_late_prepare(coordinator: &Coordinator) -> Result<(), String> {
    coordinator
        .with_new_branch(async |branch| {
            branch.expect(Call::Abort, 1, Expected::Yes).await?;
            branch.expect_status(Some(BranchState::Aborted)).await?;
            branch.expect(Call::Prepare, 1, Expected::No).await?;
            branch.expect_status(Some(BranchState::Aborted)).await
        })
        .await
}

async fn check_overtaken_prepare(coordinator: &Coordinator) -> Result<(), String> {
    for _ in 0..RACE_RUNS {
        coordinator
            .with_new_branch(async |branch| {
                // The vote depends on which call came first. Either way the branch must have ended
                // afterwards.
                let (_vote, aborted) =
                    tokio::join!(branch.vote(1), branch.expect(Call::Abort, 1, Expected::Yes));
                aborted?;
                let stands = branch.expect_status(Some(BranchState::Aborted)).await;
                stands.map_err(|wrong| format!("prepare and abort came at the same time, and {wrong}"))
            })
            .await?;
    }
    Ok(())
}

async fn check_fencing(coordinator: &Coordinator) -> Result<(), String> {
    coordinator
        .with_new_branch(async |branch| {
            branch.expect(Call::Prepare, 5, Expected::Yes).await?;
            for call in [Call::Prepare, Call::Abort, Call::Commit] {
                let stale = branch.expect(call, 4, Expected::Stale).await;
                stale.map_err(|wrong| format!("from epoch 4 after 5, {wrong}"))?;
            }
            branch.expect_status(Some(BranchState::Prepared)).await?;
            // A new leader repeats the old one's call. From then on, calls from the old one are refused.
            branch.expect(Call::Prepare, 6, Expected::Yes).await?;
            let stale = branch.expect(Call::Abort, 5, Expected::Stale).await;
            stale.map_err(|wrong| format!("from epoch 5 after a repeat from 6, {wrong}"))?;
            branch.expect(Call::Abort, 6, Expected::Yes).await
        })
        .await
}

async fn check_unknown_branch(coordinator: &Coordinator) -> Result<(), String> {
    coordinator.with_new_branch(async |branch| branch.expect(Call::Commit, 1, Expected::Unknown).await).await
}

async fn check_finality(
    coordinator: &Coordinator,
    first: Call,
    then: Call,
    state: BranchState,
) -> Result<(), String> {
    coordinator
        .with_new_branch(async |branch| {
            branch.expect(Call::Prepare, 1, Expected::Yes).await?;
            branch.expect(first, 1, Expected::Yes).await?;
            branch.expect(then, 1, Expected::No).await?;
            branch.expect_status(Some(state)).await
        })
        .await
}

async fn check_durability(coordinator: &Coordinator, restart: &Restart) -> Result<(), String> {
    coordinator
        .with_new_branch(async |branch| {
            branch.expect(Call::Prepare, 1, Expected::Yes).await?;
            restart.run().await?;
            let stands = branch.expect_status_within(Some(BranchState::Prepared), RESTART_TIMEOUT).await;
            stands.map_err(|wrong| format!("after a restart, {wrong}"))?;
            branch.expect(Call::Commit, 1, Expected::Yes).await?;
            branch.expect_status(Some(BranchState::Committed)).await
        })
        .await
}
