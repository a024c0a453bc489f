//! The driver over the real state machine, with participants on loopback and a message store in memory.

mod check_backs;
mod lost;
mod majority;
mod participant;
mod reach;
mod senders;
mod splits;
pub(crate) mod store;
mod votes;

use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{Config, Gate};
use hub_core::control::{BreakerCommand, Command, Reply, TransactionCommand};
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{Hold, Status as MessageStatus};
use hub_core::port::{Clock, HoldEnd, IdSource, Leadership, TransactionNews, TransactionStore, Until};
use hub_core::registry::HealthCheck;
use hub_core::transaction::{
    Asked, Begin, Decision, End, Outcome, Participant, Reason, Status, Transaction, TransactionId,
};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::majority::Majority;
use self::participant::{Bank, Fault};
use self::store::Store;
use super::caller::Caller;
use super::held::Keeper;
use super::*;
use crate::clock::HubClock;
use crate::ids::Ids;
use crate::lifecycle::{Tokens, Work};
use crate::worker::control_double::Control;
use crate::worker::{breaker, loopback};

const ME: NodeId = NodeId(1);
const LONG: Duration = Duration::from_secs(60);

struct Stage {
    control: Arc<Control>,
    majority: Arc<Majority>,
    store: Arc<Store>,
    news: News,
    clock: Arc<HubClock>,
    ids: Ids,
    breakers: breaker::Handle,
    ports: Arc<Ports>,
    caller: Arc<Caller>,
    _tasks: JoinSet<()>,
}

impl Stage {
    /// Starts with these participants, each registered as a service under its name.
    fn start(banks: &[(&str, &Bank)]) -> Self {
        let clock = Arc::new(HubClock::default());
        let control = Control::new(ME, &clock);
        for (name, bank) in banks {
            control.register(name, &bank.url, HealthCheck::default());
        }
        let majority = Majority::new(&control);
        let store = Arc::new(Store::default());
        let registry = control.state.subscribe();
        let breakers = breaker::tests::handle(registry.clone(), Arc::clone(&clock) as _);
        let ports = Ports {
            node: ME,
            registry: registry.clone(),
            control: Arc::clone(&majority) as _,
            store: Arc::clone(&store) as _,
            outbound: loopback::client(),
            breakers: breakers.clone(),
            clock: Arc::clone(&clock) as _,
            ids: Arc::new(Ids::new()),
            tracer: None,
            metrics: prometheus::Registry::new(),
        };
        let driver = ports.build().unwrap();
        let ports = Arc::clone(&driver.ports);
        let caller = Arc::clone(&driver.caller);
        let news = News::new(registry);
        let mut tasks = JoinSet::new();
        let tokens = Tokens { soft: CancellationToken::new(), hard: CancellationToken::new() };
        tasks.spawn(driver.run(tokens.clone()));
        tasks.spawn(news.clone().run(tokens));
        let ids = Ids::new();
        Self { control, majority, store, news, clock, ids, breakers, ports, caller, _tasks: tasks }
    }

    fn tell(&self, command: TransactionCommand) -> Arc<Transaction> {
        match self.control.apply(Command::Transaction(command)).reply {
            Reply::Transaction(transaction) => transaction,
            other => panic!("{other:?}"),
        }
    }

    fn begin(&self, services: &[&str], asked: Option<Asked>, timeout_s: u32) -> Arc<Transaction> {
        let participant = |name: &&str| Participant {
            id: name.parse().unwrap(),
            service: name.parse().unwrap(),
            path: None,
            timeout_ms: Some(1_000),
            read_only: false,
            metadata: None,
        };
        let participants = services.iter().map(participant).collect();
        self.tell(TransactionCommand::Begin(Box::new(Begin {
            owner: "story".into(),
            key: None,
            participants,
            timeout_s,
            metadata: Some("{\"amount\":1}".into()),
            asked,
            limit: 100,
        })))
    }

    async fn wait(&self, transaction: Arc<Transaction>, until: Until) -> Arc<Transaction> {
        let deadline = self.clock.instant() + LONG;
        let seen = self.news.wait(transaction, until, deadline).await;
        assert!(until.is_reached(&seen), "{seen:?}");
        seen
    }

    /// Waits until the branch of the only participant is stuck, and returns why.
    async fn wait_stuck(&self, id: TransactionId) -> Arc<str> {
        let mut state = self.control.state.subscribe();
        let reason =
            |end: &End| if let End::Stuck { reason } = end { Some(Arc::clone(reason)) } else { None };
        let stuck =
            state.wait_for(|state| reason(&state.transactions.get(id).unwrap().branches[0].end).is_some());
        let state = tokio::time::timeout(LONG, stuck).await.unwrap().unwrap();
        reason(&state.transactions.get(id).unwrap().branches[0].end).unwrap()
    }

    /// Checks held messages, as the driver does every few seconds.
    async fn look_after_held(&self) {
        Keeper::new(&self.ports, &self.caller).look().await.unwrap();
    }

    fn hold(&self, id: TransactionId) -> MessageId {
        let now = self.clock.now();
        let message = self.ids.message_id(now);
        self.store.hold(message, Hold::Transaction(id), now);
        message
    }

    /// Holds a message of the service `story`, which may already be asked about it.
    fn hold_for_sender(&self) -> MessageId {
        let at = self.clock.now().minus(Duration::from_secs(1));
        let message = self.ids.message_id(at);
        let path = "/transactions/check".into();
        self.store.hold(message, Hold::Sender { path, check_at: at }, at);
        message
    }
}

/// An answer longer than what deliveries keep, with the state at its end.
fn at_length(state: &str) -> String {
    format!(r#"{{"row":"{}","state":"{state}"}}"#, "x".repeat(2_000))
}

fn decision(transaction: &Transaction) -> (Outcome, &Reason) {
    let Decision { outcome, reason, .. } = transaction.decision().unwrap();
    (*outcome, reason)
}

#[tokio::test]
async fn all_say_yes_and_all_commit() {
    let one = Bank::start().await;
    let two = Bank::start().await;
    let stage = Stage::start(&[("one", &one), ("two", &two)]);
    let begun = stage.begin(&["one", "two"], Some(Asked::Commit), 60);
    let ended = stage.wait(begun, Until::Ended).await;
    assert_eq!(decision(&ended), (Outcome::Committed, &Reason::AllAgreed));
    for bank in [&one, &two] {
        assert_eq!(bank.calls(), ["prepare", "commit"]);
        assert_eq!(bank.state(ended.id), Some("committed"));
    }
    let got = one.got();
    assert_eq!(got[0].headers["hub-tx-epoch"], "1");
    assert!(got[0].headers.get("hub-tx-decision-index").is_none(), "there was no decision yet");
    assert_eq!(got[1].headers["hub-tx-decision-index"].to_str().unwrap(), "4");
    assert!(got[0].body.contains(r#""metadata":{"amount":1}"#), "{}", got[0].body);
    stage.store.wait_archived(ended.id).await;
}

#[tokio::test]
async fn what_began_with_a_key_is_archived_under_it() {
    let stage = Stage::start(&[]);
    let ended = stage.tell(TransactionCommand::Begin(Box::new(Begin {
        owner: "story".into(),
        key: Some(("order-7".into(), 1)),
        participants: Vec::new(),
        timeout_s: 60,
        metadata: None,
        asked: Some(Asked::Commit),
        limit: 100,
    })));
    stage.store.wait_archived(ended.id).await;
    let deadline = stage.clock.instant() + LONG;
    let found = stage.store.archived_under("story", "order-7", deadline).await.unwrap();
    assert_eq!(found.as_ref(), Some(&*ended));
}

#[tokio::test]
async fn one_says_no_and_nothing_happens() {
    let one = Bank::start().await;
    let two = Bank::start().await;
    two.fault(Fault::VotesNo);
    let stage = Stage::start(&[("one", &one), ("two", &two)]);
    let ended = stage.wait(stage.begin(&["one", "two"], Some(Asked::Commit), 60), Until::Ended).await;
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::VotedNo { branch: "two".parse().unwrap() }));
    for bank in [&one, &two] {
        assert_eq!(bank.state(ended.id), Some("aborted"), "whoever was asked is told");
    }
}

#[tokio::test]
async fn a_no_at_the_end_of_a_long_answer_is_heard() {
    let one = Bank::start().await;
    let two = Bank::start().await;
    two.say("prepare", at_length("aborted"));
    let stage = Stage::start(&[("one", &one), ("two", &two)]);
    let ended = stage.wait(stage.begin(&["one", "two"], Some(Asked::Commit), 60), Until::Ended).await;
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::VotedNo { branch: "two".parse().unwrap() }));
    assert_eq!(one.state(ended.id), Some("aborted"));
}

#[tokio::test]
async fn a_split_at_the_end_of_a_long_answer_is_heard() {
    let bank = Bank::start().await;
    bank.say("commit", at_length("aborted"));
    let stage = Stage::start(&[("one", &bank)]);
    let ended = stage.wait(stage.begin(&["one"], Some(Asked::Commit), 60), Until::Ended).await;
    assert_eq!(ended.branches[0].end, End::Heuristic { note: "it had rolled back".into() });
}

#[tokio::test]
async fn the_status_settles_a_commit_that_was_answered_with_a_web_page() {
    let bank = Bank::start().await;
    bank.say("commit", "<html>".to_owned());
    bank.say("status", at_length("committed"));
    let stage = Stage::start(&[("one", &bank)]);
    let ended = stage.wait(stage.begin(&["one"], Some(Asked::Commit), 60), Until::Ended).await;
    assert_eq!((&ended.branches[0].end, bank.calls().len()), (&End::Done, 3));
}

#[tokio::test]
async fn a_branch_that_answers_only_with_web_pages_is_asked_again_and_then_shows_why() {
    let bank = Bank::start().await;
    bank.say("commit", "<html>".to_owned());
    bank.say("status", "<html>".to_owned());
    let stage = Stage::start(&[("one", &bank)]);
    let begun = stage.begin(&["one"], Some(Asked::Commit), 60);
    assert_eq!(&*stage.wait_stuck(begun.id).await, "answered 200 with a web page");
    assert_eq!(bank.calls(), ["prepare", "commit", "status", "commit", "status", "commit", "status"]);
}

#[tokio::test]
async fn a_prepared_transaction_waits_for_the_commit_request() {
    let bank = Bank::start().await;
    let stage = Stage::start(&[("one", &bank)]);
    let begun = stage.begin(&["one"], None, 60);
    let asked = stage.tell(TransactionCommand::Ask { id: begun.id, asked: Asked::Prepare, if_version: None });
    let prepared = stage.wait(asked, Until::Voted).await;
    assert_eq!((prepared.status(), bank.state(begun.id)), (Status::Prepared, Some("prepared")));
    let asked = stage.tell(TransactionCommand::Ask { id: begun.id, asked: Asked::Commit, if_version: None });
    let ended = stage.wait(asked, Until::Ended).await;
    assert_eq!((ended.status(), bank.state(begun.id)), (Status::Committed, Some("committed")));
}

#[tokio::test]
async fn what_nobody_ends_is_rolled_back_in_time() {
    let bank = Bank::start().await;
    let stage = Stage::start(&[("one", &bank)]);
    let ended = stage.wait(stage.begin(&["one"], None, 1), Until::Ended).await;
    assert_eq!(decision(&ended), (Outcome::Aborted, &Reason::TimedOut { during: Status::Active }));
    assert_eq!(bank.state(ended.id), Some("aborted"));
}

#[tokio::test]
async fn a_new_leader_goes_on_and_aborts_nothing() {
    let bank = Bank::start().await;
    // The participant answers no call until there is another leader.
    bank.fault(Fault::Fails);
    let stage = Stage::start(&[("one", &bank)]);
    let begun = stage.begin(&["one"], Some(Asked::Commit), 60);
    bank.wait_for("prepare").await;
    stage.control.leadership.send_replace(Leadership { term: 2, leader: Some(NodeId(2)), ready: false });
    bank.heal();
    stage.control.leadership.send_replace(Leadership { term: 3, leader: Some(ME), ready: true });
    let ended = stage.wait(begun, Until::Ended).await;
    assert_eq!(ended.status(), Status::Committed);
    assert_eq!(bank.got().last().unwrap().headers["hub-tx-epoch"], "3");
}

#[tokio::test]
async fn decisions_do_not_wait_until_a_breaker_closes() {
    let bank = Bank::start().await;
    let stage = Stage::start(&[("one", &bank)]);
    let for_an_hour = Config { reset_timeout_s: 3_600, max_open_s: 3_600, ..Config::default() };
    stage.control.apply(Command::Breaker(BreakerCommand::Defaults(for_an_hour)));
    let mut all = Vec::new();
    for _ in 0..20 {
        let begun = stage.begin(&["one"], None, 60);
        let id = begun.id;
        let asked = Asked::Prepare;
        all.push(stage.tell(TransactionCommand::Ask { id, asked, if_version: None }));
    }
    for transaction in &mut all {
        *transaction = stage.wait(Arc::clone(transaction), Until::Voted).await;
    }
    bank.fault(Fault::Fails);
    for transaction in &mut all {
        let id = transaction.id;
        let asked = Asked::Commit;
        *transaction = stage.tell(TransactionCommand::Ask { id, asked, if_version: None });
    }
    let service = stage.control.state.borrow().services.values().next().cloned().unwrap();
    while !matches!(stage.breakers.room(&service).gate, Gate::ParkedUntil(_)) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    bank.heal();
    for transaction in all {
        assert_eq!(stage.wait(transaction, Until::Ended).await.status(), Status::Committed);
    }
}

#[tokio::test]
async fn messages_travel_if_it_commits_and_only_then() {
    let bank = Bank::start().await;
    let stage = Stage::start(&[("one", &bank)]);
    for (roll_back, hold_end) in [(false, HoldEnd::Release), (true, HoldEnd::Drop { reason: "rolled_back" })]
    {
        let begun = stage.begin(&["one"], None, 60);
        let message = stage.hold(begun.id);
        let id = begun.id;
        let messages = vec![message];
        stage.tell(TransactionCommand::Attach { id, messages, asked: None });
        assert_eq!(stage.store.hold_end(message), None);
        let asked = if roll_back {
            stage.tell(TransactionCommand::RollBack { id, by: "story".into() })
        } else {
            stage.tell(TransactionCommand::Ask { id, asked: Asked::Commit, if_version: None })
        };
        stage.wait(asked, Until::Ended).await;
        assert_eq!(stage.store.hold_end(message), Some(hold_end));
    }
}

#[tokio::test]
async fn a_branch_that_nobody_knows_is_stuck_until_an_operator_settles_it() {
    let bank = Bank::start().await;
    bank.fault(Fault::Forgets);
    let stage = Stage::start(&[("one", &bank)]);
    let begun = stage.begin(&["one"], Some(Asked::Commit), 60);
    let id = begun.id;
    stage.wait_stuck(id).await;
    assert_eq!(bank.calls(), ["prepare", "commit", "status"]);
    let branch = "one".parse().unwrap();
    let (by, note) = ("ops".into(), "booked by hand".into());
    let resolved = stage.tell(TransactionCommand::Resolve { id, branch, by, note });
    assert_eq!(resolved.status(), Status::Committed);
}

#[tokio::test]
async fn a_branch_whose_service_was_removed_is_called_as_soon_as_it_registers_again() {
    let bank = Bank::start().await;
    let stage = Stage::start(&[("one", &bank)]);
    let id = stage.begin(&["one"], None, 60).id;
    let asked = stage.tell(TransactionCommand::Ask { id, asked: Asked::Prepare, if_version: None });
    stage.wait(asked, Until::Voted).await;
    stage.control.apply(Command::Deregister { service: "one".parse().unwrap(), force: true });
    let asked = stage.tell(TransactionCommand::Ask { id, asked: Asked::Commit, if_version: None });
    stage.wait_stuck(id).await;
    stage.control.register("one", &bank.url, HealthCheck::default());
    let ended = tokio::time::timeout(LONG / 4, stage.wait(asked, Until::Ended)).await.unwrap();
    assert_eq!((ended.status(), bank.state(id)), (Status::Committed, Some("committed")));
}

#[tokio::test]
async fn while_they_are_paused_nobody_is_called() {
    let bank = Bank::start().await;
    let stage = Stage::start(&[("one", &bank)]);
    stage.control.apply(Command::Transaction(TransactionCommand::Pause { by: "ops".into() }));
    let begun = stage.begin(&["one"], Some(Asked::Commit), 60);
    let soon = stage.clock.instant() + Duration::from_millis(200);
    let seen = stage.news.wait(Arc::clone(&begun), Until::Decided, soon).await;
    assert_eq!((seen.status(), bank.calls().len()), (Status::Preparing, 0));
    stage.control.apply(Command::Transaction(TransactionCommand::Resume));
    assert_eq!(stage.wait(begun, Until::Ended).await.status(), Status::Committed);
}

#[tokio::test]
async fn a_message_that_no_transaction_stands_for_is_dropped() {
    let stage = Stage::start(&[]);
    let over = stage.begin(&[], Some(Asked::Commit), 60);
    assert_eq!(over.status(), Status::Committed);
    let active = stage.begin(&[], None, 60);
    let old = stage.clock.now().minus(Duration::from_secs(31));
    let [lost, early, young] =
        [(over.id, old), (active.id, old), (over.id, stage.clock.now())].map(|(id, at)| {
            let message = stage.ids.message_id(at);
            stage.store.hold(message, Hold::Transaction(id), at);
            message
        });
    stage.look_after_held().await;
    assert_eq!(stage.store.hold_end(lost), Some(HoldEnd::Drop { reason: "not_attached" }));
    assert_eq!(stage.store.status(lost), MessageStatus::Cancelled);
    assert_eq!((stage.store.hold_end(early), stage.store.hold_end(young)), (None, None));
}

#[tokio::test]
async fn a_message_stays_held_if_its_transaction_is_known_nowhere() {
    let stage = Stage::start(&[]);
    stage.control.apply(Command::Found { cluster: 7 });
    let old = stage.clock.now().minus(Duration::from_secs(31));
    // One transaction is another cluster's. The other one was this cluster's, which has lost it.
    let messages = [8, 7].map(|cluster| {
        let message = stage.ids.message_id(old);
        stage.store.hold(message, Hold::Transaction(TransactionId::issue(cluster, 1, 1)), old);
        message
    });
    stage.look_after_held().await;
    assert_eq!(messages.map(|message| stage.store.status(message)), [MessageStatus::Held; 2]);
}

#[tokio::test]
async fn a_sender_may_say_at_length_that_a_message_travels() {
    let sender = Bank::start().await;
    sender.say("check", at_length("committed"));
    let stage = Stage::start(&[("story", &sender)]);
    let message = stage.hold_for_sender();
    stage.look_after_held().await;
    assert_eq!(stage.store.hold_end(message), Some(HoldEnd::Release));
}

#[tokio::test]
async fn a_sender_that_is_silent_is_asked_once_a_round() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stage = Stage::start(&[]);
    let url = format!("http://{}", listener.local_addr().unwrap());
    stage.control.register("story", &url, HealthCheck::default());
    let at = stage.clock.now().minus(Duration::from_secs(1));
    for _ in 0..3 {
        let hold = Hold::Sender { path: "/check".into(), check_at: at };
        stage.store.hold(stage.ids.message_id(at), hold, at);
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
        () = stage.look_after_held() => {}
    }
    assert_eq!(asked, 1);
}
