//! Compares transactions in the control machine with a reference model, entry by entry, while owners,
//! operators and participants act and leaders change.

mod convert;
mod harness;
mod model;

use std::collections::BTreeSet;

use hub_core::control::{Command, DriverStep as DriveStep, TransactionCommand};
use hub_core::transaction::{Status, Vote};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use harness::{Epoch, Harness, Op, ReportSpec, Step};
use model::{ModelEnd, ModelVote, Part};

fn parts() -> impl Strategy<Value = Vec<Part>> {
    let part = (0_u8..4, prop_oneof![12 => 0_u8..3, 1 => Just(3_u8)], prop::bool::weighted(0.2));
    prop::collection::vec(part.prop_map(|(id, service, reads)| Part { id, service, reads }), 0..3)
}

fn vote() -> impl Strategy<Value = ModelVote> {
    prop_oneof![12 => Just(ModelVote::Yes), 2 => Just(ModelVote::Reads), 1 => (0_u8..2).prop_map(ModelVote::No)]
}

fn branch_end() -> impl Strategy<Value = ModelEnd> {
    prop_oneof![
        12 => Just(ModelEnd::Done),
        1 => Just(ModelEnd::Waits),
        2 => (0_u8..2).prop_map(ModelEnd::Stuck),
        1 => (0_u8..2).prop_map(ModelEnd::Otherwise),
    ]
}

/// What a leader reports: usually all branches, sometimes one too few, or one twice.
fn report() -> impl Strategy<Value = ReportSpec> {
    let all = || prop::bool::weighted(0.9);
    prop_oneof![
        6 => (prop::collection::vec(vote(), 4), all(), prop::option::weighted(0.1, (0_u8..4, vote())))
            .prop_map(|(votes, all, again)| ReportSpec::Votes { votes, all, again }),
        6 => (prop::collection::vec(branch_end(), 4), all()).prop_map(|(ends, all)| ReportSpec::Ends { ends, all }),
        2 => Just(ReportSpec::Late),
        4 => Just(ReportSpec::Settled),
        2 => Just(ReportSpec::Forget),
    ]
}

fn epoch() -> impl Strategy<Value = Epoch> {
    prop_oneof![12 => Just(Epoch::Now), 1 => Just(Epoch::Old), 1 => Just(Epoch::New)]
}

fn command() -> impl Strategy<Value = Op> {
    let which = any::<Index>;
    let requested_phase = || prop::option::weighted(0.3, any::<bool>());
    let lasts = || 1_u32..90;
    let begin = (
        0_u8..2,
        prop::option::weighted(0.4, (0_u8..2, 0_u8..2)),
        parts(),
        lasts(),
        requested_phase(),
        3_u64..6,
    );
    let tells = prop::collection::vec((which(), report()), 1..4);
    prop_oneof![
        6 => begin.prop_map(|(owner, key, parts, lasts, requested_phase, limit)| {
            Op::Begin { owner, key, parts, lasts, requested_phase, limit }
        }),
        3 => (which(), parts()).prop_map(|(which, parts)| Op::Enlist(which, parts)),
        4 => (which(), prop::collection::vec(0_u8..4, 0..3), requested_phase())
            .prop_map(|(which, messages, requested_phase)| Op::Attach(which, messages, requested_phase)),
        2 => (which(), prop::option::of(lasts())).prop_map(|(which, lasts)| Op::Renew(which, lasts)),
        8 => (which(), any::<bool>(), prop::option::weighted(0.3, epoch()))
            .prop_map(|(which, commit, version)| Op::RequestPhase(which, commit, version)),
        2 => which().prop_map(Op::RollBack),
        2 => (which(), 0_u8..4, 0_u8..2).prop_map(|(which, branch, note)| Op::Resolve(which, branch, note)),
        16 => (epoch(), tells).prop_map(|(term, tells)| Op::Drive(term, tells)),
        1 => Just(Op::Pause),
        2 => Just(Op::Resume),
        2 => (0_u8..4).prop_map(Op::Come),
        1 => (0_u8..3, any::<bool>()).prop_map(|(service, force)| Op::Go(service, force)),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let wait = prop_oneof![4 => 0_i64..500, 2 => 0_i64..20_000, 1 => 50_000_i64..70_000];
    let entry = prop::collection::vec((any::<bool>(), command()), 1..4);
    let step = prop_oneof![
        4 => wait.prop_map(Step::Wait),
        2 => any::<Index>().prop_map(Step::WaitDue),
        1 => Just(Step::Elect),
        16 => entry.prop_map(Step::Apply),
        3 => (any::<Index>(), any::<bool>()).prop_map(|(which, anew)| Step::Repeat(which, anew)),
        1 => Just(Step::Snapshot),
    ];
    prop::collection::vec(step, 1..80)
}

fn run(steps: &[Step], tamper: fn(&mut Command, u64)) -> Result<(), String> {
    let mut pair = Harness::new(tamper);
    for step in steps {
        pair.step(step).map_err(|problem| format!("{step:?}: {problem}"))?;
    }
    pair.replay()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, ..ProptestConfig::default() })]

    #[test]
    fn does_what_the_model_does(steps in steps()) {
        run(&steps, |_, _| {}).map_err(TestCaseError::fail)?;
    }
}

#[test]
fn random_runs_reach_every_state() {
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeSet::new();
    for _ in 0..200 {
        let mut pair = Harness::new(|_, _| {});
        for step in steps().new_tree(&mut runner).unwrap().current() {
            pair.step(&step).unwrap();
            seen.extend(pair.states());
        }
    }
    assert_eq!(seen, Status::ALL.into());
}

/// The only transaction.
fn only() -> Index {
    let mut runner = TestRunner::deterministic();
    any::<Index>().new_tree(&mut runner).unwrap().current()
}

fn apply(command: Op) -> Step {
    Step::Apply(vec![(true, command)])
}

fn begin(requested_phase: Option<bool>) -> Step {
    let part = |id| Part { id, service: id, reads: false };
    let parts = vec![part(0), part(1)];
    apply(Op::Begin { owner: 0, key: Some((0, 0)), parts, lasts: 60, requested_phase, limit: 9 })
}

fn drive(term: Epoch, tell: ReportSpec) -> Step {
    apply(Op::Drive(term, vec![(only(), tell)]))
}

fn votes(last: ModelVote) -> ReportSpec {
    ReportSpec::Votes { votes: vec![ModelVote::Yes, last], all: true, again: None }
}

#[test]
fn a_transaction_runs_through_every_state() {
    let ends = || ReportSpec::Ends { ends: vec![ModelEnd::Done; 2], all: true };
    let steps = [
        (begin(None), "active"),
        (apply(Op::Attach(only(), vec![1], None)), "active"),
        (apply(Op::RequestPhase(only(), false, Some(Epoch::Now))), "preparing"),
        (Step::Elect, "preparing"),
        (drive(Epoch::Now, votes(ModelVote::Yes)), "prepared"),
        (apply(Op::RequestPhase(only(), true, None)), "committing"),
        (drive(Epoch::Now, ends()), "committing"),
        (drive(Epoch::Now, ReportSpec::Settled), "committed"),
        (apply(Op::RollBack(only())), "committed"),
    ];
    let mut pair = Harness::new(|_, _| {});
    for (step, word) in steps {
        pair.step(&step).unwrap();
        assert_eq!(pair.status_name(0), Some(word), "{step:?}");
    }
    pair.step(&Step::Wait(59_999)).unwrap();
    pair.step(&drive(Epoch::Now, ReportSpec::Forget)).unwrap();
    assert_eq!(pair.status_name(0), Some("committed"));
    pair.step(&Step::Wait(1)).unwrap();
    pair.step(&drive(Epoch::Now, ReportSpec::Forget)).unwrap();
    assert_eq!(pair.status_name(0), None);
    pair.replay().unwrap();
}

#[test]
fn the_model_catches_a_machine_that_hears_a_deposed_leader() {
    let steps = [begin(Some(true)), Step::Elect, drive(Epoch::Old, votes(ModelVote::Yes))];
    assert_eq!(run(&steps, |_, _| {}), Ok(()));
    let hears = |command: &mut Command, now: u64| {
        if let Command::Transaction(TransactionCommand::Drive { term, .. }) = command {
            *term = now;
        }
    };
    assert!(run(&steps, hears).is_err());
}

#[test]
fn the_model_catches_a_machine_that_does_not_hear_a_no() {
    let steps = [begin(Some(true)), drive(Epoch::Now, votes(ModelVote::No(1)))];
    assert_eq!(run(&steps, |_, _| {}), Ok(()));
    let deaf = |command: &mut Command, _| {
        let Command::Transaction(TransactionCommand::Drive { steps, .. }) = command else { return };
        for step in steps {
            if let DriveStep::Voted { votes, .. } = step {
                votes.iter_mut().for_each(|(_, vote)| *vote = Vote::Prepared);
            }
        }
    };
    assert!(run(&steps, deaf).is_err());
}

#[test]
fn the_model_catches_a_machine_that_forgets_the_key_of_a_beginning() {
    let steps = [begin(None), begin(None)];
    assert_eq!(run(&steps, |_, _| {}), Ok(()));
    let forgets = |command: &mut Command, _| {
        if let Command::Transaction(TransactionCommand::Begin(begin)) = command {
            begin.key = None;
        }
    };
    assert!(run(&steps, forgets).is_err());
}

#[test]
fn the_model_catches_a_machine_that_freezes_another_version() {
    let steps = [begin(None), apply(Op::RequestPhase(only(), true, Some(Epoch::New)))];
    assert_eq!(run(&steps, |_, _| {}), Ok(()));
    let ignores = |command: &mut Command, _| {
        if let Command::Transaction(TransactionCommand::RequestPhase { if_version, .. }) = command {
            *if_version = None;
        }
    };
    assert!(run(&steps, ignores).is_err());
}
