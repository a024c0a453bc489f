//! The coordinator over the real state machine, with participants and a message store in memory.

mod availability;
mod check_backs;
mod lost;
mod participant;
mod senders;
mod splits;
pub(crate) mod store;
mod votes;

use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{Config, Gate};
use hub_core::control::{BreakerCommand, Command, Reply, TransactionCommand};
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{HoldKind, Status as MessageStatus};
use hub_core::port::{
    Clock, HoldResolution, IdSource, Leadership, TransactionNotifier, TransactionStore, WaitUntil,
};
use hub_core::registry::{HealthCheck, Registration};
use hub_core::transaction::{
    Begin, BranchEnd, Decision, Outcome, Participant, Reason, RequestedPhase, Status, Transaction,
    TransactionId,
};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::participant::{FakeParticipant, Fault};
use self::store::Store;
use super::caller::ParticipantCaller;
use super::held::HeldMessageResolver;
use super::*;
use crate::breaker;
use crate::clock::HubClock;
use crate::ids::Ids;
use crate::lifecycle::{ShutdownTokens, Worker};
use crate::testing::fake_control::{FakeControl, FakeCopy, control_group, registration};
use crate::testing::fake_network;
use crate::testing::fake_network::Listener;

const ME: NodeId = NodeId(1);
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

struct Harness {
    control: Arc<FakeControl>,
    copy: Arc<FakeCopy>,
    store: Arc<Store>,
    notifier: LocalNotifier,
    clock: Arc<HubClock>,
    ids: Ids,
    breakers: breaker::Handle,
    ports: Arc<Ports>,
    caller: Arc<ParticipantCaller>,
    _tasks: JoinSet<()>,
}

impl Harness {
    /// Starts with these participants, each registered as a service under its name.
    fn start(banks: &[(&str, &FakeParticipant)]) -> Self {
        let clock = Arc::new(HubClock::paused());
        let control = control_group(ME, &clock);
        for (name, bank) in banks {
            control.register(name, &bank.url, HealthCheck::default());
        }
        let store = Arc::new(Store::default());
        let control_state = control.state.subscribe();
        let breakers = breaker::tests::handle(control_state.clone(), Arc::clone(&clock) as _);
        let copy = FakeCopy::new();
        let ports = Ports {
            node: ME,
            control_state: control_state.clone(),
            control: Arc::clone(&control) as _,
            store: Arc::clone(&store) as _,
            outbound: fake_network::client(),
            breakers: breakers.clone(),
            clock: Arc::clone(&clock) as _,
            ids: Arc::new(Ids::new()),
            tracer: None,
            markers: crate::markers::Markers::default(),
            copy: Arc::clone(&copy) as _,
            metrics: prometheus::Registry::new(),
        };
        let coordinator = ports.build().unwrap();
        let ports = Arc::clone(&coordinator.ports);
        let caller = Arc::clone(&coordinator.caller);
        let notifier = LocalNotifier::new(control_state);
        let mut tasks = JoinSet::new();
        let tokens = ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() };
        tasks.spawn(coordinator.run(tokens.clone()));
        tasks.spawn(notifier.clone().run(tokens));
        let ids = Ids::new();
        Self { control, copy, store, notifier, clock, ids, breakers, ports, caller, _tasks: tasks }
    }

    fn apply(&self, command: TransactionCommand) -> Arc<Transaction> {
        match self.control.apply(Command::Transaction(command)).reply {
            Reply::Transaction(transaction) => transaction,
            other => panic!("{other:?}"),
        }
    }

    fn begin(
        &self,
        services: &[&str],
        requested_phase: Option<RequestedPhase>,
        timeout_s: u32,
    ) -> Arc<Transaction> {
        let participant = |name: &&str| Participant {
            id: name.parse().unwrap(),
            service: name.parse().unwrap(),
            path: None,
            timeout_ms: Some(1_000),
            read_only: false,
            metadata: None,
        };
        let participants = services.iter().map(participant).collect();
        self.apply(TransactionCommand::Begin(Box::new(Begin {
            owner: "story".into(),
            key: None,
            participants,
            timeout_s,
            metadata: Some("{\"amount\":1}".into()),
            requested_phase,
            limit: 100,
        })))
    }

    async fn wait(&self, transaction: Arc<Transaction>, until: WaitUntil) -> Arc<Transaction> {
        let deadline = self.clock.instant() + LONG_TIMEOUT;
        let seen = self.notifier.wait(transaction, until, deadline).await;
        assert!(until.is_reached(&seen), "{seen:?}");
        seen
    }

    /// Waits until the branch of the only participant is stuck, and returns why.
    async fn wait_stuck(&self, id: TransactionId) -> Arc<str> {
        let mut state = self.control.state.subscribe();
        let reason = |end: &BranchEnd| {
            if let BranchEnd::Stuck { reason } = end { Some(Arc::clone(reason)) } else { None }
        };
        let stuck =
            state.wait_for(|state| reason(&state.transactions.get(id).unwrap().branches[0].end).is_some());
        let state = tokio::time::timeout(LONG_TIMEOUT, stuck).await.unwrap().unwrap();
        reason(&state.transactions.get(id).unwrap().branches[0].end).unwrap()
    }

    /// Checks held messages, as the coordinator does every few seconds.
    async fn resolve_held(&self) {
        HeldMessageResolver::new(&self.ports, &self.caller).resolve_once().await.unwrap();
    }

    fn hold(&self, id: TransactionId) -> MessageId {
        let now = self.clock.now();
        let message = self.ids.message_id(now);
        self.store.hold(message, HoldKind::Transaction(id), now);
        message
    }

    /// Holds a message of the service `story`, which may already be asked about it.
    fn hold_for_sender(&self) -> MessageId {
        let at = self.clock.now().minus(Duration::from_secs(1));
        let message = self.ids.message_id(at);
        let path = "/transactions/check".into();
        self.store.hold(message, HoldKind::Sender { path, check_at: at }, at);
        message
    }
}

/// A response longer than what deliveries keep, with the state at its end.
fn long_response(state: &str) -> String {
    format!(r#"{{"row":"{}","state":"{state}"}}"#, "x".repeat(2_000))
}

fn decision(transaction: &Transaction) -> (Outcome, &Reason) {
    let Decision { outcome, reason, .. } = transaction.decision().unwrap();
    (*outcome, reason)
}

#[tokio::test(start_paused = true)]
async fn all_say_yes_and_all_commit() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &one), ("two", &two)]);
    let permit = harness.begin(&["one", "two"], Some(RequestedPhase::Commit), 60);
    let ended = harness.wait(permit, WaitUntil::Ended).await;
    assert_eq!(decision(&ended), (Outcome::Committed, &Reason::AllAgreed));
    for bank in [&one, &two] {
        assert_eq!(bank.calls(), ["prepare", "commit"]);
        assert_eq!(bank.state(ended.id), Some("committed"));
    }
    let got = one.received();
    assert_eq!(got[0].headers["hub-tx-epoch"], "1");
    assert!(got[0].headers.get("hub-tx-decision-index").is_none(), "there was no decision yet");
    assert_eq!(got[1].headers["hub-tx-decision-index"].to_str().unwrap(), "5");
    assert!(got[0].body.contains(r#""metadata":{"amount":1}"#), "{}", got[0].body);
    harness.store.wait_archived(ended.id).await;
}

#[tokio::test(start_paused = true)]
async fn what_began_with_a_key_is_archived_under_it() {
    let harness = Harness::start(&[]);
    let ended = harness.apply(TransactionCommand::Begin(Box::new(Begin {
        owner: "story".into(),
        key: Some(("order-7".into(), 1)),
        participants: Vec::new(),
        timeout_s: 60,
        metadata: None,
        requested_phase: Some(RequestedPhase::Commit),
        limit: 100,
    })));
    harness.store.wait_archived(ended.id).await;
    let deadline = harness.clock.instant() + LONG_TIMEOUT;
    let found = harness.store.archived_by_key("story", "order-7", deadline).await.unwrap();
    assert_eq!(found.as_ref(), Some(&*ended));
}

#[tokio::test(start_paused = true)]
async fn one_says_no_and_nothing_happens() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    two.fault(Fault::VotesNo);
    let harness = Harness::start(&[("one", &one), ("two", &two)]);
    let ended = harness
        .wait(harness.begin(&["one", "two"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended)
        .await;
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::VotedNo { branch: "two".parse().unwrap() }));
    for bank in [&one, &two] {
        assert_eq!(bank.state(ended.id), Some("aborted"), "whoever was asked is told");
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_that_agrees_to_everything_votes_yes_only_if_it_has_registered_for_transactions() {
    for (path, outcome, state) in
        [(None, Outcome::Aborted, "aborted"), (Some("/transactions"), Outcome::Committed, "committed")]
    {
        let bank = FakeParticipant::start().await;
        let receiver = FakeParticipant::start().await;
        for call in ["prepare", "commit", "abort", "status"] {
            receiver.respond_with(call, String::new());
        }
        let harness = Harness::start(&[("bank", &bank)]);
        let registration = registration("receiver", ("i0", &receiver.url));
        harness.control.register_as(Registration { transactions_path: path.map(Arc::from), ..registration });

        let begun = harness.begin(&["bank", "receiver"], Some(RequestedPhase::Commit), 60);
        let ended = harness.wait(begun, WaitUntil::Ended).await;

        assert_eq!((decision(&ended).0, bank.state(ended.id)), (outcome, Some(state)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_no_at_the_end_of_a_long_answer_is_heard() {
    let one = FakeParticipant::start().await;
    let two = FakeParticipant::start().await;
    two.respond_with("prepare", long_response("aborted"));
    let harness = Harness::start(&[("one", &one), ("two", &two)]);
    let ended = harness
        .wait(harness.begin(&["one", "two"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended)
        .await;
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::VotedNo { branch: "two".parse().unwrap() }));
    assert_eq!(one.state(ended.id), Some("aborted"));
}

#[tokio::test(start_paused = true)]
async fn a_split_at_the_end_of_a_long_answer_is_heard() {
    let bank = FakeParticipant::start().await;
    bank.respond_with("commit", long_response("aborted"));
    let harness = Harness::start(&[("one", &bank)]);
    let ended =
        harness.wait(harness.begin(&["one"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended).await;
    assert_eq!(ended.branches[0].end, BranchEnd::Heuristic { note: "it had rolled back".into() });
}

#[tokio::test(start_paused = true)]
async fn the_status_settles_a_commit_that_was_answered_with_a_web_page() {
    let bank = FakeParticipant::start().await;
    bank.respond_with("commit", "<html>".to_owned());
    bank.respond_with("status", long_response("committed"));
    let harness = Harness::start(&[("one", &bank)]);
    let ended =
        harness.wait(harness.begin(&["one"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended).await;
    assert_eq!((&ended.branches[0].end, bank.calls().len()), (&BranchEnd::Done, 3));
}

#[tokio::test(start_paused = true)]
async fn a_branch_that_answers_only_with_web_pages_is_asked_again_and_then_shows_why() {
    let bank = FakeParticipant::start().await;
    bank.respond_with("commit", "<html>".to_owned());
    bank.respond_with("status", "<html>".to_owned());
    let harness = Harness::start(&[("one", &bank)]);
    let permit = harness.begin(&["one"], Some(RequestedPhase::Commit), 60);
    assert_eq!(&*harness.wait_stuck(permit.id).await, "answered 200 with a web page");
    assert_eq!(bank.calls(), ["prepare", "commit", "status", "commit", "status", "commit", "status"]);
}

#[tokio::test(start_paused = true)]
async fn a_prepared_transaction_waits_for_the_commit_request() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    let permit = harness.begin(&["one"], None, 60);
    let asked = harness.apply(TransactionCommand::RequestPhase {
        id: permit.id,
        requested_phase: RequestedPhase::Prepare,
        if_version: None,
    });
    let prepared = harness.wait(asked, WaitUntil::Voted).await;
    assert_eq!((prepared.status(), bank.state(permit.id)), (Status::Prepared, Some("prepared")));
    let asked = harness.apply(TransactionCommand::RequestPhase {
        id: permit.id,
        requested_phase: RequestedPhase::Commit,
        if_version: None,
    });
    let ended = harness.wait(asked, WaitUntil::Ended).await;
    assert_eq!((ended.status(), bank.state(permit.id)), (Status::Committed, Some("committed")));
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_transaction_is_rolled_back_after_its_timeout() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    let ended = harness.wait(harness.begin(&["one"], None, 1), WaitUntil::Ended).await;
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::TimedOut { during: Status::Active }));
    assert_eq!(bank.state(ended.id), Some("aborted"));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_goes_on_and_aborts_nothing() {
    let bank = FakeParticipant::start().await;
    // The participant answers no call until there is another leader.
    bank.fault(Fault::Fails);
    let harness = Harness::start(&[("one", &bank)]);
    let permit = harness.begin(&["one"], Some(RequestedPhase::Commit), 60);
    bank.wait_for("prepare").await;
    harness.control.leadership.send_replace(Leadership { term: 2, leader: Some(NodeId(2)), ready: false });
    bank.clear_fault();
    harness.control.leadership.send_replace(Leadership { term: 3, leader: Some(ME), ready: true });
    let ended = harness.wait(permit, WaitUntil::Ended).await;
    assert_eq!(ended.status(), Status::Committed);
    assert_eq!(bank.received().last().unwrap().headers["hub-tx-epoch"], "3");
}

#[tokio::test(start_paused = true)]
async fn decisions_do_not_wait_until_a_breaker_closes() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    let for_an_hour = Config { reset_timeout_s: 3_600, max_open_s: 3_600, ..Config::default() };
    harness.control.apply(Command::Breaker(BreakerCommand::Defaults(for_an_hour)));
    let mut all = Vec::new();
    for _ in 0..20 {
        let permit = harness.begin(&["one"], None, 60);
        let id = permit.id;
        let requested_phase = RequestedPhase::Prepare;
        all.push(harness.apply(TransactionCommand::RequestPhase { id, requested_phase, if_version: None }));
    }
    for transaction in &mut all {
        *transaction = harness.wait(Arc::clone(transaction), WaitUntil::Voted).await;
    }
    bank.fault(Fault::Fails);
    for transaction in &mut all {
        let id = transaction.id;
        let requested_phase = RequestedPhase::Commit;
        *transaction =
            harness.apply(TransactionCommand::RequestPhase { id, requested_phase, if_version: None });
    }
    let service = harness.control.state.borrow().services.values().next().cloned().unwrap();
    while !matches!(harness.breakers.limit(&service).gate, Gate::BlockedUntil(_)) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    bank.clear_fault();
    for transaction in all {
        assert_eq!(harness.wait(transaction, WaitUntil::Ended).await.status(), Status::Committed);
    }
}

#[tokio::test(start_paused = true)]
async fn messages_travel_if_it_commits_and_only_then() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    for (roll_back, hold_end) in
        [(false, HoldResolution::Release), (true, HoldResolution::Drop { reason: "rolled_back" })]
    {
        let permit = harness.begin(&["one"], None, 60);
        let message = harness.hold(permit.id);
        let id = permit.id;
        let messages = vec![message];
        harness.apply(TransactionCommand::Attach { id, messages, requested_phase: None });
        assert_eq!(harness.store.hold_end(message), None);
        let asked = if roll_back {
            harness.apply(TransactionCommand::RollBack { id, by: "story".into() })
        } else {
            harness.apply(TransactionCommand::RequestPhase {
                id,
                requested_phase: RequestedPhase::Commit,
                if_version: None,
            })
        };
        harness.wait(asked, WaitUntil::Ended).await;
        assert_eq!(harness.store.hold_end(message), Some(hold_end));
    }
}

#[tokio::test(start_paused = true)]
async fn a_branch_that_nobody_knows_is_stuck_until_an_operator_settles_it() {
    let bank = FakeParticipant::start().await;
    bank.fault(Fault::Forgets);
    let harness = Harness::start(&[("one", &bank)]);
    let permit = harness.begin(&["one"], Some(RequestedPhase::Commit), 60);
    let id = permit.id;
    harness.wait_stuck(id).await;
    assert_eq!(bank.calls(), ["prepare", "commit", "status"]);
    let branch = "one".parse().unwrap();
    let (by, note) = ("ops".into(), "booked by hand".into());
    let resolved = harness.apply(TransactionCommand::Resolve { id, branch, by, note });
    assert_eq!(resolved.status(), Status::Committed);
}

#[tokio::test(start_paused = true)]
async fn a_branch_whose_service_was_removed_is_called_as_soon_as_it_registers_again() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    let id = harness.begin(&["one"], None, 60).id;
    let asked = harness.apply(TransactionCommand::RequestPhase {
        id,
        requested_phase: RequestedPhase::Prepare,
        if_version: None,
    });
    harness.wait(asked, WaitUntil::Voted).await;
    harness.control.apply(Command::Deregister { service: "one".parse().unwrap(), force: true });
    let asked = harness.apply(TransactionCommand::RequestPhase {
        id,
        requested_phase: RequestedPhase::Commit,
        if_version: None,
    });
    harness.wait_stuck(id).await;
    harness.control.register("one", &bank.url, HealthCheck::default());
    let ended = tokio::time::timeout(LONG_TIMEOUT / 4, harness.wait(asked, WaitUntil::Ended)).await.unwrap();
    assert_eq!((ended.status(), bank.state(id)), (Status::Committed, Some("committed")));
}

#[tokio::test(start_paused = true)]
async fn while_they_are_paused_nobody_is_called() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("one", &bank)]);
    harness.control.apply(Command::Transaction(TransactionCommand::Pause { by: "ops".into() }));
    let permit = harness.begin(&["one"], Some(RequestedPhase::Commit), 60);
    let soon = harness.clock.instant() + Duration::from_millis(200);
    let seen = harness.notifier.wait(Arc::clone(&permit), WaitUntil::Decided, soon).await;
    assert_eq!((seen.status(), bank.calls().len()), (Status::Preparing, 0));
    harness.control.apply(Command::Transaction(TransactionCommand::Resume));
    assert_eq!(harness.wait(permit, WaitUntil::Ended).await.status(), Status::Committed);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_no_transaction_stands_for_is_dropped() {
    let harness = Harness::start(&[]);
    let over = harness.begin(&[], Some(RequestedPhase::Commit), 60);
    assert_eq!(over.status(), Status::Committed);
    let active = harness.begin(&[], None, 60);
    let old = harness.clock.now().minus(Duration::from_secs(31));
    let [lost, early, young] =
        [(over.id, old), (active.id, old), (over.id, harness.clock.now())].map(|(id, at)| {
            let message = harness.ids.message_id(at);
            harness.store.hold(message, HoldKind::Transaction(id), at);
            message
        });
    harness.resolve_held().await;
    assert_eq!(harness.store.hold_end(lost), Some(HoldResolution::Drop { reason: "not_attached" }));
    assert_eq!(harness.store.status(lost), MessageStatus::Cancelled);
    assert_eq!((harness.store.hold_end(early), harness.store.hold_end(young)), (None, None));
}

#[tokio::test(start_paused = true)]
async fn a_message_stays_held_if_its_transaction_is_known_nowhere() {
    let harness = Harness::start(&[]);
    harness.control.apply(Command::InitCluster { cluster: 7 });
    let old = harness.clock.now().minus(Duration::from_secs(31));
    // One transaction is another cluster's. The other one was this cluster's, which has lost it.
    let messages = [8, 7].map(|cluster| {
        let message = harness.ids.message_id(old);
        harness.store.hold(message, HoldKind::Transaction(TransactionId::issue(cluster, 1, 1)), old);
        message
    });
    harness.resolve_held().await;
    assert_eq!(messages.map(|message| harness.store.status(message)), [MessageStatus::Held; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_sender_may_say_at_length_that_a_message_travels() {
    let sender = FakeParticipant::start().await;
    sender.respond_with("check", long_response("committed"));
    let harness = Harness::start(&[("story", &sender)]);
    let message = harness.hold_for_sender();
    harness.resolve_held().await;
    assert_eq!(harness.store.hold_end(message), Some(HoldResolution::Release));
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_is_silent_is_asked_once_a_round() {
    let mut listener = Listener::bind();
    let harness = Harness::start(&[]);
    let url = listener.url();
    harness.control.register("story", &url, HealthCheck::default());
    let at = harness.clock.now().minus(Duration::from_secs(1));
    for _ in 0..3 {
        let hold = HoldKind::Sender { path: "/check".into(), check_at: at };
        harness.store.hold(harness.ids.message_id(at), hold, at);
    }
    let mut asked = 0;
    let hangs_up = async {
        loop {
            drop(listener.accept().await);
            asked += 1;
        }
    };
    tokio::select! {
        () = hangs_up => {}
        () = harness.resolve_held() => {}
    }
    assert_eq!(asked, 1);
}

#[tokio::test(start_paused = true)]
async fn neither_a_prepare_nor_a_decision_is_sent_before_the_copy_has_it() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("bank", &bank)]);
    harness.copy.copied.send_replace(0);

    let transaction = harness.begin(&["bank"], Some(RequestedPhase::Commit), 60);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(bank.calls().is_empty(), "{:?}", bank.calls());

    harness.copy.copied.send_replace(harness.control.state.borrow().revision);
    let transaction = harness.wait(transaction, WaitUntil::Decided).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(bank.calls(), ["prepare"]);

    harness.copy.copied.send_replace(u64::MAX);
    harness.wait(transaction, WaitUntil::Ended).await;
    assert_eq!(bank.calls(), ["prepare", "commit"]);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_cannot_be_copied_is_rolled_back_without_blaming_its_participant() {
    let bank = FakeParticipant::start().await;
    let harness = Harness::start(&[("bank", &bank)]);
    harness.copy.copied.send_replace(0);

    let transaction = harness.begin(&["bank"], Some(RequestedPhase::Commit), 20);
    let decided = harness.wait(transaction, WaitUntil::Decided).await;

    let not_asked = hub_core::transaction::Vote::No { reason: session::NOT_ASKED_REASON.into() };
    assert_eq!((decision(&decided).0, &decided.branches[0].vote), (Outcome::Aborted, &Some(not_asked)));
}
