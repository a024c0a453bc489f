//! After a recovery, a participant may have followed a decision that the cluster has lost.

use hub_core::control::DriverStep;
use hub_core::transaction::{RECOVERY_TERM_STEP, Vote};

use hub_core::port::ReadError;

use super::*;

/// Begins a transaction of both participants, of which they hear nothing yet.
fn begin(harness: &Harness, asked: Option<RequestedPhase>, timeout_s: u32) -> Arc<Transaction> {
    harness.control.apply(Command::Transaction(TransactionCommand::Pause { by: "recovery".into() }));
    harness.begin(&["one", "two"], asked, timeout_s)
}

fn lead(harness: &Harness, term: u64) {
    harness.control.leadership.send_replace(Leadership { term, leader: Some(ME), ready: true });
}

/// This node leads the recovered cluster, and an operator resumes the transactions.
fn resume(harness: &Harness) {
    lead(harness, RECOVERY_TERM_STEP);
    harness.control.apply(Command::Transaction(TransactionCommand::Resume));
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_made_again_wherever_the_cluster_had_lost_it() {
    for (asked, have_voted) in [
        (None, false),
        (Some(RequestedPhase::Prepare), false),
        (Some(RequestedPhase::Prepare), true),
        (Some(RequestedPhase::Commit), false),
    ] {
        let one = FakeParticipant::start().await;
        let two = FakeParticipant::start().await;
        let harness = Harness::start(&[("one", &one), ("two", &two)]);
        let permit = begin(&harness, asked, 60);
        let id = permit.id;
        if have_voted {
            let votes = ["one", "two"].map(|branch| (branch.parse().unwrap(), Vote::Prepared)).to_vec();
            let drive = TransactionCommand::Drive { term: 1, steps: vec![DriverStep::Voted { id, votes }] };
            assert_eq!(harness.control.apply(Command::Transaction(drive)).reply, Reply::Changed(1));
        }
        one.set_state(id, "committed");
        two.set_state(id, "prepared");
        resume(&harness);
        let ended = harness.wait(permit, WaitUntil::Ended).await;
        assert_eq!(decision(&ended), (Outcome::Committed, &Reason::AllAgreed), "{asked:?}, {have_voted}");
        assert_eq!((one.state(id), two.state(id)), (Some("committed"), Some("committed")));
        assert_eq!(one.calls(), ["status", "commit"]);
    }
}

#[tokio::test(start_paused = true)]
async fn participants_are_not_asked_before_a_majority_confirms_the_leader() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &one), ("two", &two)]);
    let permit = begin(&harness, None, 60);
    one.set_state(permit.id, "committed");
    two.set_state(permit.id, "prepared");
    *harness.control.read_fault.lock() = Some(ReadError::NoLeader);
    resume(&harness);
    let refused = harness.control.read_refused.notified();
    tokio::time::timeout(LONG_TIMEOUT, refused).await.expect("the leader asks its majority");
    assert!(one.calls().is_empty(), "another node may lead by now");
    *harness.control.read_fault.lock() = None;
    let ended = harness.wait(permit, WaitUntil::Ended).await;
    assert_eq!((ended.status(), two.state(ended.id)), (Status::Committed, Some("committed")));
}

#[tokio::test(start_paused = true)]
async fn a_lost_rollback_is_made_again() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &one), ("two", &two)]);
    let permit = begin(&harness, None, 60);
    one.set_state(permit.id, "prepared");
    two.set_state(permit.id, "aborted");
    resume(&harness);
    let ended = harness.wait(permit, WaitUntil::Ended).await;
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::RolledBack { by: "two".into() }));
    assert_eq!((one.state(ended.id), two.state(ended.id)), (Some("aborted"), Some("aborted")));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_waits_for_a_silent_participant_and_then_continues() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    two.fault(Fault::Fails);
    let harness = Harness::start(&[("one", &one), ("two", &two)]);
    let id = begin(&harness, None, 1).id;
    resume(&harness);
    // The pauses between the calls add up to more than the second after which it would time out.
    two.wait_for_many("status", 7).await;
    let rolled_back = harness.apply(TransactionCommand::RollBack { id, by: "story".into() });
    assert_eq!(rolled_back.status(), Status::Active, "its owner has to wait, too");
    let asked = harness.apply(TransactionCommand::RequestPhase {
        id,
        requested_phase: RequestedPhase::Commit,
        if_version: None,
    });
    let so_far = two.count("status");
    two.wait_for_many("status", so_far + 1).await;
    // The next leader asks again.
    lead(&harness, RECOVERY_TERM_STEP + 1);
    two.clear_fault();
    assert_eq!(harness.wait(asked, WaitUntil::Ended).await.status(), Status::Committed);
    let calls = two.calls();
    assert!(calls.ends_with(&["status", "prepare", "commit"].map(str::to_owned)), "{calls:?}");
    assert_eq!(
        two.received().last().unwrap().headers["hub-tx-epoch"],
        (RECOVERY_TERM_STEP + 1).to_string().as_str()
    );
}

#[tokio::test(start_paused = true)]
async fn an_operator_can_end_a_transaction_without_the_answer_of_a_silent_participant() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    two.fault(Fault::Fails);
    let harness = Harness::start(&[("one", &one), ("two", &two)]);
    let id = begin(&harness, Some(RequestedPhase::Commit), 60).id;
    resume(&harness);
    two.wait_for("status").await;
    let decided = harness.apply(TransactionCommand::RollBack { id, by: "ops".into() });
    assert_eq!(decision(&decided), (Outcome::Aborted, &Reason::RolledBack { by: "ops".into() }));
    two.clear_fault();
    harness.wait(decided, WaitUntil::Ended).await;
    assert_eq!((one.state(id), two.state(id)), (Some("aborted"), Some("aborted")));
}
