//! Senders of held messages, which are asked for their decision, and the headers that every called service gets.

use hub_core::breaker::{Phase, Probe, Record};
use hub_core::control::{Formats, Registration};
use hub_core::registry::{DeliverySettings, KeyForm};
use hub_core::trace::TraceContext;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::participant::Got;
use super::*;
use crate::worker::control_double::registration;

pub(super) const COMMITTED: &str = r#"{"state":"committed"}"#;

/// Starts with a driver that rests, so that only the test asks senders.
pub(super) fn resting(banks: &[(&str, &Bank)]) -> Stage {
    let stage = Stage::start(banks);
    stage.control.apply(Command::Transaction(TransactionCommand::Pause { by: "ops".into() }));
    stage
}

/// A sender that hangs up on its first caller, and confirms its messages after that. Returns its URL.
async fn restarting() -> (String, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mut server = JoinSet::new();
    server.spawn(async move {
        drop(listener.accept().await);
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 4096]).await;
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", COMMITTED.len());
            stream.write_all(format!("{head}{COMMITTED}").as_bytes()).await.unwrap();
        }
    });
    (url, server)
}

#[tokio::test]
async fn a_sender_that_was_away_is_asked_as_soon_as_it_registers_again() {
    let (url, _server) = restarting().await;
    let stage = resting(&[]);
    let message = stage.hold_for_sender();
    let mut keeper = Keeper::new(&stage.ports, &stage.caller);
    for why in ["it is not registered", "it hangs up"] {
        keeper.look().await.unwrap();
        assert_eq!(stage.store.hold_end(message), None, "{why}");
        // The second time, this changes nothing in the registry.
        stage.control.register("story", &url, HealthCheck::default());
    }
    keeper.look().await.unwrap();
    assert_eq!(stage.store.hold_end(message), Some(HoldEnd::Release));
}

#[tokio::test]
async fn nothing_is_remembered_about_messages_that_are_no_longer_held() {
    let stage = resting(&[]);
    let asked = stage.hold_for_sender();
    let lost = stage.ids.message_id(stage.clock.now());
    let old = stage.clock.now().minus(Duration::from_secs(31));
    stage.store.hold(lost, Hold::Transaction(TransactionId::issue(7, 1, 1)), old);
    let mut keeper = Keeper::new(&stage.ports, &stage.caller);
    keeper.look().await.unwrap();
    assert_eq!(keeper.remembered(), 2);
    let ends = [asked, lost].map(|message| (message, HoldEnd::Release)).to_vec();
    stage.store.end_hold(ends, stage.clock.instant() + LONG).await.unwrap();
    keeper.look().await.unwrap();
    assert_eq!(keeper.remembered(), 0);
}

#[tokio::test]
async fn the_leader_shows_how_long_a_decision_has_been_overdue() {
    let stage = resting(&[]);
    stage.hold_for_sender();
    let shown = || stage.caller.metrics.undecided.get();
    let mut keeper = Keeper::new(&stage.ports, &stage.caller);
    keeper.look().await.unwrap();
    assert!(shown() >= 1.0);
    drop(keeper);
    assert!(shown() < 1.0);
}

#[tokio::test]
async fn a_sender_that_cannot_decide_is_asked_at_once_only_after_a_change() {
    let sender = Bank::start().await;
    sender.say("check", r#"{"state":"working"}"#.to_owned());
    let stage = resting(&[("story", &sender)]);
    let message = stage.hold_for_sender();
    let mut keeper = Keeper::new(&stage.ports, &stage.caller);
    keeper.look().await.unwrap();
    sender.say("check", COMMITTED.to_owned());
    stage.control.register("story", &sender.url, HealthCheck::default());
    keeper.look().await.unwrap();
    assert_eq!(stage.store.hold_end(message), None, "it only registered again, as some do every few seconds");
    stage.control.register_instance("story", ("i1", &sender.url), HealthCheck::default());
    keeper.look().await.unwrap();
    assert_eq!(stage.store.hold_end(message), Some(HoldEnd::Release));
}

#[tokio::test]
async fn the_question_to_a_sender_can_be_the_probe_of_its_breaker() {
    let sender = Bank::start().await;
    sender.say("check", COMMITTED.to_owned());
    let stage = resting(&[("story", &sender)]);
    let message = stage.hold_for_sender();
    let set = |epoch, phase| {
        let record = Record { epoch, phase, ..Record::default() };
        stage.control.state.send_modify(|state| {
            state.breakers.insert("story".parse().unwrap(), Arc::new(record));
        });
    };
    let now = stage.clock.now();
    set(1, Phase::Open { opened_at: now, retry_at: now, asked_until: None });
    // The cluster grants the probe once the keeper has asked for it.
    let grant = async {
        let begin_before = now.plus(LONG);
        let lease_until = now.plus(2 * LONG);
        let probe = Probe { node: NodeId(7), granted_at: now, begin_before, lease_until };
        set(2, Phase::HalfOpen { opened_at: now, probe });
    };
    let mut keeper = Keeper::new(&stage.ports, &stage.caller);
    let (looked, ()) = futures::future::join(keeper.look(), grant).await;
    looked.unwrap();
    assert_eq!(stage.store.hold_end(message), Some(HoldEnd::Release));
}

#[tokio::test]
async fn every_call_has_the_headers_that_the_service_registered() {
    let bank = Bank::start().await;
    bank.say("check", COMMITTED.to_owned());
    let stage = Stage::start(&[]);
    stage.control.apply(Command::FinishUpgrade(Formats::V0_2));
    let delivery = DeliverySettings {
        headers: vec![("x-api-key".into(), "secret".into()), ("user-agent".into(), "mine".into())],
        idempotency_key: KeyForm::Quoted,
        ..DeliverySettings::default()
    };
    stage.control.register_as(Registration { delivery, ..registration("story", ("i0", &bank.url)) });
    let ended = stage.wait(stage.begin(&["story"], Some(Asked::Commit), 60), Until::Ended).await;
    stage.hold_for_sender();
    stage.look_after_held().await;
    let got = bank.got();
    let trace = ended.id.0.simple().to_string();
    assert!(got.iter().any(|got| got.call == "check"), "the sender was asked");
    for Got { call, headers, .. } in &got {
        assert_eq!(headers["x-api-key"], "secret", "{call}");
        assert_ne!(headers["user-agent"], "mine", "{call}: the hub's own headers count");
        let parent =
            headers.get("traceparent").map(|text| TraceContext::read(text.to_str().unwrap()).unwrap());
        let expected = (call != "check").then_some((&*trace, 0));
        assert_eq!(parent.map(|parent| (parent.trace_id(), parent.flags())), expected, "{call}: not sampled");
    }
    let key = format!("{}:story:prepare", ended.id);
    assert_eq!(got[0].headers["idempotency-key"], format!("\"{key}\""));
    assert_eq!(got[0].headers["webhook-id"], key);
}
