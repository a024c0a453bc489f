//! After a recovery, a participant may have followed a decision that the cluster has lost.

use hub_core::control::{Formats, Step};
use hub_core::transaction::{RECOVERY_TERMS, Vote};

use super::*;

/// Begins a transaction of both participants, of which they hear nothing yet.
fn begin(stage: &Stage, asked: Option<Asked>, timeout_s: u32) -> Arc<Transaction> {
    stage.control.apply(Command::FinishUpgrade(Formats::V0_2));
    stage.control.apply(Command::Transaction(TransactionCommand::Pause { by: "recovery".into() }));
    stage.begin(&["one", "two"], asked, timeout_s)
}

fn lead(stage: &Stage, term: u64) {
    stage.control.leadership.send_replace(Leadership { term, leader: Some(ME), ready: true });
}

/// This node leads the recovered cluster, and an operator resumes the transactions.
fn resume(stage: &Stage) {
    lead(stage, RECOVERY_TERMS);
    stage.control.apply(Command::Transaction(TransactionCommand::Resume));
}

#[tokio::test]
async fn a_commit_is_made_again_wherever_the_cluster_had_lost_it() {
    for (asked, have_voted) in [
        (None, false),
        (Some(Asked::Prepare), false),
        (Some(Asked::Prepare), true),
        (Some(Asked::Commit), false),
    ] {
        let one = Bank::start().await;
        let two = Bank::start().await;
        let stage = Stage::start(&[("one", &one), ("two", &two)]);
        let begun = begin(&stage, asked, 60);
        let id = begun.id;
        if have_voted {
            let votes = ["one", "two"].map(|branch| (branch.parse().unwrap(), Vote::Prepared)).to_vec();
            let drive = TransactionCommand::Drive { term: 1, steps: vec![Step::Voted { id, votes }] };
            assert_eq!(stage.control.apply(Command::Transaction(drive)).reply, Reply::Changed(1));
        }
        one.remember(id, "committed");
        two.remember(id, "prepared");
        resume(&stage);
        let ended = stage.wait(begun, Until::Ended).await;
        assert_eq!(decision(&ended), (Outcome::Committed, &Reason::AllAgreed), "{asked:?}, {have_voted}");
        assert_eq!((one.state(id), two.state(id)), (Some("committed"), Some("committed")));
        assert_eq!(one.calls(), ["status", "commit"]);
    }
}

#[tokio::test]
async fn the_end_of_the_upgrade_starts_the_search_once_a_majority_confirms_the_leader() {
    let one = Bank::start().await;
    let two = Bank::start().await;
    let stage = Stage::start(&[("one", &one), ("two", &two)]);
    let begun = stage.begin(&["one", "two"], None, 60);
    one.remember(begun.id, "committed");
    two.remember(begun.id, "prepared");
    lead(&stage, RECOVERY_TERMS);
    // Once this one has ended, the leader has seen the first one, too.
    stage.wait(stage.begin(&["two"], Some(Asked::Commit), 60), Until::Ended).await;
    stage.majority.lose();
    stage.control.apply(Command::FinishUpgrade(Formats::V0_2));
    stage.majority.wait_refused().await;
    assert!(one.calls().is_empty(), "another node may lead by now");
    stage.majority.regain();
    let ended = stage.wait(begun, Until::Ended).await;
    assert_eq!((ended.status(), two.state(ended.id)), (Status::Committed, Some("committed")));
}

#[tokio::test]
async fn a_lost_rollback_is_made_again() {
    let one = Bank::start().await;
    let two = Bank::start().await;
    let stage = Stage::start(&[("one", &one), ("two", &two)]);
    let begun = begin(&stage, None, 60);
    one.remember(begun.id, "prepared");
    two.remember(begun.id, "aborted");
    resume(&stage);
    let ended = stage.wait(begun, Until::Ended).await;
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::RolledBack { by: "two".into() }));
    assert_eq!((one.state(ended.id), two.state(ended.id)), (Some("aborted"), Some("aborted")));
}

#[tokio::test]
async fn a_transaction_waits_for_a_silent_participant_and_then_continues() {
    let one = Bank::start().await;
    let two = Bank::start().await;
    two.fault(Fault::Fails);
    let stage = Stage::start(&[("one", &one), ("two", &two)]);
    let id = begin(&stage, None, 1).id;
    resume(&stage);
    // The pauses between the calls add up to more than the second after which it would time out.
    two.wait_for_many("status", 7).await;
    let rolled_back = stage.tell(TransactionCommand::RollBack { id, by: "story".into() });
    assert_eq!(rolled_back.status(), Status::Active, "its owner has to wait, too");
    let asked = stage.tell(TransactionCommand::Ask { id, asked: Asked::Commit, if_version: None });
    let so_far = two.count("status");
    two.wait_for_many("status", so_far + 1).await;
    // The next leader asks again.
    lead(&stage, RECOVERY_TERMS + 1);
    two.heal();
    assert_eq!(stage.wait(asked, Until::Ended).await.status(), Status::Committed);
    let calls = two.calls();
    assert!(calls.ends_with(&["status", "prepare", "commit"].map(str::to_owned)), "{calls:?}");
    assert_eq!(two.got().last().unwrap().headers["hub-tx-epoch"], (RECOVERY_TERMS + 1).to_string().as_str());
}

#[tokio::test]
async fn an_operator_can_end_a_transaction_without_the_answer_of_a_silent_participant() {
    let one = Bank::start().await;
    let two = Bank::start().await;
    two.fault(Fault::Fails);
    let stage = Stage::start(&[("one", &one), ("two", &two)]);
    let id = begin(&stage, Some(Asked::Commit), 60).id;
    resume(&stage);
    two.wait_for("status").await;
    let decided = stage.tell(TransactionCommand::RollBack { id, by: "ops".into() });
    assert_eq!(decision(&decided), (Outcome::Aborted, &Reason::RolledBack { by: "ops".into() }));
    two.heal();
    stage.wait(decided, Until::Ended).await;
    assert_eq!((one.state(id), two.state(id)), (Some("aborted"), Some("aborted")));
}
