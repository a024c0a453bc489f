//! Senders of held messages, which are asked for their decision, and the headers that every called service
//! gets.

use hub_core::breaker::{Phase, Probe, Record};
use hub_core::registry::{DeliverySettings, KeyFormat};
use hub_core::trace::TraceContext;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::participant::ReceivedCall;
use super::*;
use crate::testing::fake_network::Listener;

pub(super) const COMMITTED: &str = r#"{"state":"committed"}"#;

/// Starts with a coordinator that is idle, so that only the test asks senders.
pub(super) fn with_idle_coordinator(participants: &[(&str, &FakeParticipant)]) -> Harness {
    let harness = Harness::start(participants);
    harness.control.apply(Command::Transaction(TransactionCommand::Pause { by: "ops".into() }));
    harness
}

/// A sender that hangs up on its first caller, and confirms its messages after that. Returns its URL.
async fn restarting_sender() -> (String, JoinSet<()>) {
    let mut listener = Listener::bind();
    let url = listener.url();
    let mut server = JoinSet::new();
    server.spawn(async move {
        drop(listener.accept().await);
        loop {
            let mut stream = listener.accept().await;
            let _ = stream.read(&mut [0; 4096]).await;
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", COMMITTED.len());
            stream.write_all(format!("{head}{COMMITTED}").as_bytes()).await.unwrap();
        }
    });
    (url, server)
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_was_away_is_asked_as_soon_as_it_registers_again() {
    let (url, _server) = restarting_sender().await;
    let harness = with_idle_coordinator(&[]);
    let message = harness.hold_for_sender();
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);
    for why in ["it is not registered", "it hangs up"] {
        resolver.resolve_once().await.unwrap();
        assert_eq!(harness.store.hold_end(message), None, "{why}");
        // The second time, this changes nothing in the registry.
        harness.control.register("story", &url, HealthCheck::default());
    }
    resolver.resolve_once().await.unwrap();
    assert_eq!(harness.store.hold_end(message), Some(HoldResolution::Release));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_remembered_about_messages_that_are_no_longer_held() {
    let harness = with_idle_coordinator(&[]);
    let asked = harness.hold_for_sender();
    let lost = harness.ids.message_id(harness.clock.now());
    let old = harness.clock.now().minus(Duration::from_secs(31));
    harness.store.hold(lost, HoldKind::Transaction(TransactionId::issue(7, 1, 1)), old);
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);
    resolver.resolve_once().await.unwrap();
    assert_eq!(resolver.remembered(), 2);
    let ends = [asked, lost].map(|message| (message, HoldResolution::Release)).to_vec();
    harness.store.end_hold(ends, harness.clock.instant() + LONG_TIMEOUT).await.unwrap();
    resolver.resolve_once().await.unwrap();
    assert_eq!(resolver.remembered(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_leader_shows_how_long_a_decision_has_been_overdue() {
    let harness = with_idle_coordinator(&[]);
    harness.hold_for_sender();
    let shown = || harness.caller.metrics.undecided.get();
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);
    resolver.resolve_once().await.unwrap();
    assert!(shown() >= 1.0);
    drop(resolver);
    assert!(shown() < 1.0);
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_cannot_decide_is_asked_at_once_only_after_a_change() {
    let sender = FakeParticipant::start().await;
    sender.respond_with("check", r#"{"state":"working"}"#.to_owned());
    let harness = with_idle_coordinator(&[("story", &sender)]);
    let message = harness.hold_for_sender();
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);
    resolver.resolve_once().await.unwrap();
    sender.respond_with("check", COMMITTED.to_owned());
    harness.control.register("story", &sender.url, HealthCheck::default());
    resolver.resolve_once().await.unwrap();
    assert_eq!(
        harness.store.hold_end(message),
        None,
        "it only registered again, as some do every few seconds"
    );
    harness.control.register_instance("story", ("i1", &sender.url), HealthCheck::default());
    resolver.resolve_once().await.unwrap();
    assert_eq!(harness.store.hold_end(message), Some(HoldResolution::Release));
}

#[tokio::test(start_paused = true)]
async fn the_question_to_a_sender_can_be_the_probe_of_its_breaker() {
    let sender = FakeParticipant::start().await;
    sender.respond_with("check", COMMITTED.to_owned());
    let harness = with_idle_coordinator(&[("story", &sender)]);
    let message = harness.hold_for_sender();
    let set = |epoch, phase| {
        let record = Record { epoch, phase, ..Record::default() };
        harness.control.state.send_modify(|state| {
            state.breakers.insert("story".parse().unwrap(), Arc::new(record));
        });
    };
    let now = harness.clock.now();
    set(1, Phase::Open { opened_at: now, retry_at: now, retry_after_until: None });
    // The cluster grants the probe once the resolver has asked for it.
    let grant = async {
        let begin_before = now.plus(LONG_TIMEOUT);
        let lease_until = now.plus(2 * LONG_TIMEOUT);
        let probe = Probe { node: NodeId(7), granted_at: now, begin_before, lease_until };
        set(2, Phase::HalfOpen { opened_at: now, probe });
    };
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);
    let (looked, ()) = futures::future::join(resolver.resolve_once(), grant).await;
    looked.unwrap();
    assert_eq!(harness.store.hold_end(message), Some(HoldResolution::Release));
}

#[tokio::test(start_paused = true)]
async fn every_call_has_the_headers_that_the_service_registered() {
    let participant = FakeParticipant::start().await;
    participant.respond_with("check", COMMITTED.to_owned());
    let harness = Harness::start(&[]);
    let delivery = DeliverySettings {
        headers: vec![("x-api-key".into(), "secret".into()), ("user-agent".into(), "mine".into())],
        idempotency_key: KeyFormat::Quoted,
        ..DeliverySettings::default()
    };
    harness.control.register_as(Registration { delivery, ..registration("story", ("i0", &participant.url)) });
    let ended =
        harness.wait(harness.begin(&["story"], Some(RequestedPhase::Commit), 60), WaitUntil::Ended).await;
    harness.hold_for_sender();
    harness.resolve_held().await;
    let got = participant.received();
    let trace = ended.id.0.simple().to_string();
    assert!(got.iter().any(|got| got.call == "check"), "the sender was asked");
    for ReceivedCall { call, headers, .. } in &got {
        assert_eq!(headers["x-api-key"], "secret", "{call}");
        assert_ne!(headers["user-agent"], "mine", "{call}: the hub's own headers count");
        let parent =
            headers.get("traceparent").map(|text| TraceContext::parse(text.to_str().unwrap()).unwrap());
        let expected = (call != "check").then_some((&*trace, 0));
        assert_eq!(parent.map(|parent| (parent.trace_id(), parent.flags())), expected, "{call}: not sampled");
    }
    let key = format!("{}:story:prepare", ended.id);
    assert_eq!(got[0].headers["idempotency-key"], format!("\"{key}\""));
    assert_eq!(got[0].headers["webhook-id"], key);
}
