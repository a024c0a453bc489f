//! A slow sender delays only its own held messages.

use axum::Router;
use axum::http::Uri;
use hub_core::port::HeldMessage;
use tokio::sync::{mpsc, oneshot};

use super::senders::{COMMITTED, with_idle_coordinator};
use super::*;
use crate::testing::fake_network::Listener;

/// The sender `slow`, which answers a question only when the test says so.
struct SlowSender {
    questions: mpsc::UnboundedReceiver<(Uri, oneshot::Sender<&'static str>)>,
    _server: JoinSet<()>,
}

impl SlowSender {
    async fn start(harness: &Harness) -> Self {
        let listener = Listener::bind();
        let url = listener.url();
        harness.control.register("slow", &url, HealthCheck::default());
        let (asked, questions) = mpsc::unbounded_channel();
        let app = Router::new().fallback(async move |uri: Uri| {
            let (reply, response) = oneshot::channel();
            asked.send((uri, reply)).unwrap();
            response.await.unwrap_or_default()
        });
        let mut server = JoinSet::new();
        server.spawn(async move { axum::serve(listener, app).await.unwrap() });
        Self { questions, _server: server }
    }

    /// Waits for the next question, which must be about `message`.
    async fn question(&mut self, message: MessageId) -> oneshot::Sender<&'static str> {
        let (uri, reply) = tokio::time::timeout(LONG_TIMEOUT, self.questions.recv()).await.unwrap().unwrap();
        assert!(uri.to_string().ends_with(&message.to_string()), "{uri} instead of {message}");
        reply
    }
}

/// Holds messages of `slow`, older than all others. Returns them in the order of the store.
fn hold_for_slow(harness: &Harness, count: usize) -> Vec<MessageId> {
    let at = harness.clock.now().minus(LONG_TIMEOUT);
    let mut ids: Vec<_> = (0..count).map(|_| harness.ids.message_id(at)).collect();
    ids.sort_unstable();
    for id in &ids {
        let hold = HoldKind::Sender { path: "/check".into(), check_at: at };
        harness.store.insert(HeldMessage {
            id: *id,
            sender: "slow".parse().unwrap(),
            key: None,
            hold,
            created_at: at,
        });
    }
    ids
}

/// Lets the resolver work until `event`, and then scan.
async fn work_until<T>(resolver: &mut HeldMessageResolver<'_>, event: impl Future<Output = T>) -> T {
    let mut output = None;
    resolver.scan_after(async { output = Some(event.await) }).await.unwrap();
    output.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_slow_sender_with_thousands_of_messages_holds_up_no_other() {
    let fast = FakeParticipant::start().await;
    fast.respond_with("check", COMMITTED.to_owned());
    let harness = with_idle_coordinator(&[("story", &fast)]);
    let mut slow = SlowSender::start(&harness).await;
    let waiting = hold_for_slow(&harness, 2_000);
    let early = harness.hold_for_sender();
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);
    work_until(&mut resolver, async {}).await;
    let reply = work_until(&mut resolver, slow.question(waiting[0])).await;
    work_until(&mut resolver, harness.store.wait_released(early)).await;

    let late = harness.hold_for_sender();
    work_until(&mut resolver, async {}).await;
    work_until(&mut resolver, harness.store.wait_released(late)).await;
    assert_eq!(fast.count("check"), 2, "once for each message");
    assert!(slow.questions.is_empty(), "one question at a time, however many scans there are");

    // The first question was open all the time: its response still counts.
    reply.send(COMMITTED).unwrap();
    work_until(&mut resolver, harness.store.wait_released(waiting[0])).await;
}

#[tokio::test(start_paused = true)]
async fn an_answer_is_written_before_the_next_one_arrives() {
    let harness = with_idle_coordinator(&[]);
    let mut slow = SlowSender::start(&harness).await;
    let waiting = hold_for_slow(&harness, 3);
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);
    work_until(&mut resolver, async {}).await;
    let answers = async {
        for message in &waiting {
            slow.question(*message).await.send(COMMITTED).unwrap();
            harness.store.wait_released(*message).await;
        }
    };
    work_until(&mut resolver, answers).await;
}

#[tokio::test(start_paused = true)]
async fn a_sender_is_not_asked_about_a_queued_message_that_it_has_confirmed_itself() {
    let harness = with_idle_coordinator(&[]);
    let mut slow = SlowSender::start(&harness).await;
    let waiting = hold_for_slow(&harness, 3);
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);
    work_until(&mut resolver, async {}).await;
    harness
        .store
        .end_hold(vec![(waiting[1], HoldResolution::Release)], harness.clock.instant() + LONG_TIMEOUT)
        .await
        .unwrap();
    let reply = work_until(&mut resolver, slow.question(waiting[0])).await;
    reply.send(COMMITTED).unwrap();
    work_until(&mut resolver, slow.question(waiting[2])).await;
}

#[tokio::test(start_paused = true)]
async fn a_held_message_waits_for_the_decision_on_the_previous_one_of_its_key() {
    let harness = with_idle_coordinator(&[]);
    let mut slow = SlowSender::start(&harness).await;
    let at = harness.clock.now().minus(LONG_TIMEOUT);
    let [undecided, _behind, first, second] = ["a", "a", "b", "b"].map(|key| {
        let id = harness.ids.message_id(at);
        let key = Some(("ledger".parse().unwrap(), key.into()));
        let hold = HoldKind::Sender { path: "/check".into(), check_at: at };
        harness.store.insert(HeldMessage { id, sender: "slow".parse().unwrap(), key, hold, created_at: at });
        id
    });
    let mut resolver = HeldMessageResolver::new(&harness.ports, &harness.caller);

    let (resolved, ()) = tokio::join!(resolver.resolve_once(), async {
        for (id, response) in [(undecided, "{}"), (first, COMMITTED), (second, COMMITTED)] {
            slow.question(id).await.send(response).unwrap();
        }
    });

    resolved.unwrap();
    assert!(slow.questions.is_empty());
}
